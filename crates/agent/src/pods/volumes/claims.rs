//! PVC resolution: maps each PersistentVolumeClaim of a pod, through its bound PersistentVolume, to
//! a Docker volume or a directory on this node. Inline `nfs` volumes become Docker volumes too.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_objects::storage::{self, VolumeDriver};

use super::paths::uid_of;
use super::{disk, host_path, secrets, volumes_of};
use crate::assignments::SharedLookup;
use crate::assignments::lookup::Lookup;
use crate::pods::context::{CONFIG_ERROR, CONTAINER_CREATING, Context, StepError};
use crate::pods::events::Recorder;
use crate::pods::resolve::pod_ref;
use crate::runtime::{MountSource, RuntimeError, VolumeSpec};

/// Annotation on a PV that adopted an existing Docker volume.
const ADOPTED_ANNOTATION: &str = "quorate.dev/adopted";

/// The storage that backs a volume on this node.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    DockerVolume(VolumeSpec),
    Directory { path: PathBuf, kind: String },
}

/// A volume's source, and the settings that it cannot honour.
type Resolved = (Source, Vec<&'static str>);

/// The mount sources of the pod's PVCs and `nfs` volumes, by volume name. Creates missing Docker
/// volumes. Set `first` if the pod has no containers yet; `fsGroup` is applied only then.
///
/// A volume that a driver mounts has an empty `folder`, because the agent cannot reach its content.
///
/// # Errors
/// If a PVC is not bound yet, its PV cannot be used on this node, or the pod must wait for a Secret
/// that was lost in a reboot.
pub async fn mount_sources(
    context: &Arc<Context>,
    pod: &Arc<Pod>,
    first: bool,
) -> Result<BTreeMap<String, MountSource>, StepError> {
    secrets::check_available(&context.objects.read(), pod).map_err(waiting)?;
    let lookup = SharedLookup(context.objects.clone());
    let mut sources = Vec::new();
    for (volume, claim) in storage::claims_of(pod) {
        sources
            .push((volume.to_owned(), source(pod, volume, &claim, &lookup, &context.node_name)?));
    }
    for volume in volumes_of(pod) {
        let Some(nfs) = &volume.nfs else { continue };
        let driver = VolumeDriver::nfs(nfs, &[]).map_err(|e| volume_error(&volume.name, e))?;
        let spec = for_pod(pod, &volume.name, String::new(), driver);
        sources.push((volume.name.clone(), (Source::DockerVolume(spec), Vec::new())));
    }
    let mut places = BTreeMap::new();
    for (volume, (source, mut ignored)) in sources {
        let place = provide(context, &volume, source).await?;
        let has_group = disk::fs_group(pod).is_some() && context.runtime.runs_processes();
        if first && has_group && matches!(place, MountSource::Volume { .. }) {
            if place.path().as_os_str().is_empty() {
                ignored.push("fsGroup is not applied; set the ownership on the storage itself");
            } else {
                let (pod, folder) = (pod.clone(), place.path().to_owned());
                let apply = move || disk::apply_fs_group(&pod, &folder);
                if let Ok(Err(error)) = quorate_host::spawn_blocking(apply).await {
                    return Err(volume_error(&volume, format!("failed to apply fsGroup: {error}")));
                }
            }
        }
        if first && !ignored.is_empty() {
            let text = format!("volume \"{volume}\": {}", ignored.join(". "));
            Recorder::new(context, pod_ref(pod)).warning(None, "VolumeSettingIgnored", text);
        }
        places.insert(volume, place);
    }
    Ok(places)
}

async fn provide(
    context: &Context,
    volume: &str,
    source: Source,
) -> Result<MountSource, StepError> {
    match source {
        Source::DockerVolume(spec) => {
            let mut folder = context.runtime.ensure_volume(&spec).await.map_err(failed)?;
            if spec.driver.is_some() || !spec.options.is_empty() {
                folder = PathBuf::new();
            }
            Ok(MountSource::Volume { name: spec.name, folder })
        }
        Source::Directory { path, kind } => {
            let made = quorate_host::spawn_blocking(move || host_path(&path, &kind)).await;
            let made = made.unwrap_or_else(|e| Err(e.to_string()));
            made.map(MountSource::Path).map_err(|e| volume_error(volume, e))
        }
    }
}

/// A per-pod Docker volume. It only describes how to mount a file system, so it is removed with the
/// pod.
fn for_pod(pod: &Pod, volume: &str, claim: String, driver: VolumeDriver) -> VolumeSpec {
    let uid = uid_of(pod);
    VolumeSpec {
        name: format!("quorate-{uid}-{volume}"),
        claim,
        driver: driver.name,
        options: driver.options,
        pod_uid: Some(uid.to_owned()),
        adopted: false,
    }
}

pub fn failed(error: RuntimeError) -> StepError {
    match error {
        RuntimeError::Failed(message) | RuntimeError::NotFound(message) => {
            StepError::Failed { reason: CONFIG_ERROR, message }
        }
        error => StepError::Runtime(error),
    }
}

fn volume_error(volume: &str, message: String) -> StepError {
    StepError::Failed { reason: CONFIG_ERROR, message: format!("volume \"{volume}\": {message}") }
}

/// The error for a dependency that should appear soon: the container waits in ContainerCreating.
fn waiting(message: String) -> StepError {
    StepError::Failed { reason: CONTAINER_CREATING, message }
}

fn source(
    pod: &Pod,
    pod_volume: &str,
    name: &str,
    lookup: &dyn Lookup,
    node: &str,
) -> Result<Resolved, StepError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let Some(claim) = lookup.claim(namespace, name) else {
        return Err(waiting(format!("persistentvolumeclaim \"{name}\" not found")));
    };
    let Some(volume) = storage::volume_of(&claim) else {
        return Err(waiting(format!("persistentvolumeclaim \"{name}\" is not bound yet")));
    };
    let Some(object) = lookup.volume(volume) else {
        return Err(waiting(format!("persistentvolume \"{volume}\" not found")));
    };
    if !storage::is_bound_to(&object, &claim) {
        let text = format!("persistentvolume \"{volume}\" is not bound to PVC \"{name}\" yet");
        return Err(waiting(text));
    }
    of_volume(pod, pod_volume, &object, &claim, node)
        .map_err(|e| volume_error(pod_volume, format!("persistentvolume \"{volume}\": {e}")))
}

fn of_volume(
    pod: &Pod,
    pod_volume: &str,
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    node: &str,
) -> Result<Resolved, String> {
    let spec = volume.spec.as_ref().ok_or("it has no spec")?;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let claim = format!("{}/{}", text(&claim.metadata.namespace), text(&claim.metadata.name));
    let mount_options = spec.mount_options.as_deref().unwrap_or_default();
    let mut ignored = Vec::new();
    if spec.csi.as_ref().is_some_and(|csi| csi.read_only == Some(true)) {
        ignored.push("csi.readOnly is not applied; set readOnly in the pod");
    }
    let mut mounted = false;
    let source = if let Some(docker) = storage::docker_volume(volume) {
        let mut driver = storage::driver_of(volume);
        if !driver.shared && !docker.node.is_empty() && docker.node != node {
            return Err(format!("it is on node {}, not on this node", docker.node));
        }
        mounted = driver.mounts_device();
        if mounted {
            driver.add_mount_options(mount_options);
        }
        Source::DockerVolume(if mounted && driver.shared {
            for_pod(pod, pod_volume, claim, driver)
        } else {
            let name = docker.name.to_owned();
            let annotations = volume.metadata.annotations.as_ref();
            let adopted = annotations.is_some_and(|all| all.contains_key(ADOPTED_ANNOTATION));
            VolumeSpec {
                name,
                claim,
                driver: driver.name,
                options: driver.options,
                pod_uid: None,
                adopted,
            }
        })
    } else if let Some(nfs) = &spec.nfs {
        mounted = true;
        let driver = VolumeDriver::nfs(nfs, mount_options)?;
        Source::DockerVolume(for_pod(pod, pod_volume, claim, driver))
    } else if let Some(local) = &spec.local {
        Source::Directory { path: (&local.path).into(), kind: "Directory".into() }
    } else if let Some(host) = &spec.host_path {
        let kind = host.type_.clone().unwrap_or_default();
        Source::Directory { path: (&host.path).into(), kind }
    } else {
        return Err(format!(
            "its type is not supported; use hostPath, local, nfs, or a StorageClass of {}",
            storage::PROVISIONER
        ));
    };
    if !mounted && !mount_options.is_empty() {
        ignored.push("mountOptions are not applied to this type of PersistentVolume");
    }
    Ok((source, ignored))
}

#[cfg(test)]
#[path = "claims_test.rs"]
mod tests;
