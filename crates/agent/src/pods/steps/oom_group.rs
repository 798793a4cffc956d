//! Sets `memory.oom.group` on a new container, as the kubelet does on cgroup v2. Docker has no
//! option for it. Containers that are already running are never changed.

use std::io::ErrorKind;

use quorate_resources::Cgroup;
use quorate_runtime::ContainerSpec;
use tracing::warn;

use crate::pods::context::Context;

/// Call after the container has started. A failure here does not fail the container.
pub(super) async fn enable(context: &Context, spec: &ContainerSpec) {
    if !context.host.local || !context.cgroups.is_unified() {
        return;
    }
    let Ok(all) = context.runtime.list(Some(&spec.pod.uid)).await else { return };
    let started = all.into_iter().find(|r| r.container == spec.name && r.attempt == spec.attempt);
    let Some((pid, id)) = started.and_then(|record| Some((record.pid?, record.id))) else { return };
    let set = move || Cgroup::of_process(pid).and_then(|cgroup| cgroup.set_oom_group(&id));
    // Two errors are expected: the container may have exited, and a non-root agent has already
    // warned at startup.
    if let Ok(Err(error)) = quorate_host::spawn_blocking(set).await
        && !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
    {
        warn!(%error, pod = %spec.pod, container = %spec.name, "failed to set memory.oom.group");
    }
}
