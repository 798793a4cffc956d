//! Recovery from a broken mount. A pod's containers share one mount of a Docker volume, which Docker
//! replaces only after the last of them has stopped.

use std::time::Duration;

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use quorate_runtime::{ContainerInfo, RuntimeError, VolumeSpec};

use super::paths::uid_of;
use super::{mounter, mounts};
use crate::pods::context::Context;
use crate::pods::events::Recorder;
use crate::pods::metadata::{grace, pod_ref};

/// If the mount of the pod's `volume` is broken, stops those of `containers` that use it. Returns
/// false if the broken mount is still there.
///
/// # Errors
/// If the runtime fails.
pub async fn release_if_broken(
    context: &Context,
    pod: &Pod,
    volume: &str,
    spec: &VolumeSpec,
    containers: &[ContainerInfo],
) -> Result<bool, RuntimeError> {
    let runtime = &*context.runtime;
    let mount_point = runtime.ensure_volume(spec).await?;
    if !runtime.runs_processes() || !mounter::is_broken(&mount_point).await {
        return Ok(true);
    }
    let users = mounts::users(pod, volume);
    let grace = Duration::from_secs(u64::from(grace(pod)));
    let mut stops = Vec::new();
    for container in containers.iter().filter(|one| one.is_running()) {
        if users.iter().any(|(name, _)| *name == container.container) {
            let text = format!(
                "Stopping container {}, because its mount of volume \"{volume}\" is broken",
                container.container
            );
            Recorder::new(context, pod_ref(pod)).warning(None, "BrokenMount", text);
            stops.push(runtime.stop(&container.id, grace));
        }
    }
    try_join_all(stops).await?;
    runtime.unmount_volumes(uid_of(pod), Some(&spec.name)).await?;
    Ok(!mounter::is_broken(&mount_point).await)
}
