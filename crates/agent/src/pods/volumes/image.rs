//! The volumes that an image declares with `VOLUME`. Docker would create new ones for each container;
//! these belong to the pod, so their data outlasts a crash.

use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pod_extensions::KEEP_IMAGE_VOLUMES;
use quorate_runtime::{
    Bind, ContainerSpec, ImageVolume, MountSource, Runtime, RuntimeError, VolumeSpec,
};

/// Mounts a pod-owned Docker volume at each of `paths` that the container does not already mount.
///
/// # Errors
/// If a volume cannot be created.
pub async fn mount(
    runtime: &dyn Runtime,
    spec: &mut ContainerSpec,
    paths: &[String],
) -> Result<(), RuntimeError> {
    for path in paths.iter().filter(|path| path.starts_with('/')) {
        if spec.binds.iter().any(|bind| Path::new(&bind.target) == Path::new(path)) {
            continue;
        }
        let volume = VolumeSpec {
            name: ImageVolume::name_for(&spec.pod.uid, &spec.name, path),
            pod_uid: Some(spec.pod.uid.clone()),
            ..VolumeSpec::default()
        };
        let folder = runtime.ensure_volume(&volume).await?;
        spec.binds.push(Bind {
            source: MountSource::Volume { name: volume.name, folder: folder.clone() },
            relabel: false,
            populate: true,
            ..Bind::of_path(folder, path, false)
        });
    }
    Ok(())
}

#[must_use]
pub fn are_kept(pod: Option<&Pod>) -> bool {
    let annotations = pod.and_then(|pod| pod.metadata.annotations.as_ref());
    annotations.and_then(|all| all.get(KEEP_IMAGE_VOLUMES)).is_some_and(|value| value == "true")
}

/// Removes a container. A container created by an earlier release has anonymous Docker volumes,
/// which are removed with it unless [`are_kept`] is true.
///
/// # Errors
/// If the runtime fails.
pub async fn remove_container(
    runtime: &dyn Runtime,
    pod: Option<&Pod>,
    id: &str,
) -> Result<(), RuntimeError> {
    if are_kept(pod) { runtime.remove_keeping_volumes(id).await } else { runtime.remove(id).await }
}
