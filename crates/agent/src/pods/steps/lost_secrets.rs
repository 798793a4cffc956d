//! Container starts after a reboot, while the node has lost its Secrets and no leader has sent them
//! again. The engine stores a container's variables on disk, so its successor can inherit them.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_assignments::secrets;
use quorate_runtime::ContainerInfo;

use crate::pods::context::{CONTAINER_CREATING, Context, StepError};
use crate::pods::env::Variables;

/// Whether the container can start only with inherited variables.
pub(super) fn must_inherit(context: &Context, pod: &Pod, container: &Container) -> bool {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    secrets::in_variables_of(container)
        .any(|name| context.objects.read().has_lost_secret(namespace, name))
}

/// The variables of the container's last instance, if it needs them in place of a lost Secret.
///
/// # Errors
/// If it must wait for a leader. Optional references count too: the Secret exists, so the container
/// must not start without it.
pub(super) async fn inherited_variables(
    context: &Context,
    pod: &Pod,
    container: &Container,
    records: &[ContainerInfo],
) -> Result<Option<Variables>, StepError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let is_lost = |name: &&String| context.objects.read().has_lost_secret(namespace, name);
    let waiting = |name: &str, why: &str| {
        let message = format!("waiting for a master to send secret \"{name}\" again: {why}");
        StepError::failed(CONTAINER_CREATING, message)
    };
    if let Some(name) = secrets::mounted_by(pod).find(is_lost) {
        let why = "this node has rebooted, and had the files only in memory; see \
                   keepSecretsOnNodes in the ClusterConfig";
        return Err(waiting(name, why));
    }
    let Some(name) = secrets::in_variables_of(container).find(is_lost) else { return Ok(None) };
    // If there is a leader, it is about to send the Secret, which may have changed.
    if context.tokens.is_starting() {
        return Err(waiting(name, "this node has just rebooted"));
    }
    let mut earlier: Vec<_> = records.iter().filter(|r| r.container == container.name).collect();
    earlier.sort_by_key(|record| Reverse(record.attempt));
    for record in earlier {
        if let Some(entries) = context.runtime.environment(&record.id).await? {
            let pairs = entries.iter().filter_map(|entry| entry.split_once('='));
            return Ok(Some(pairs.map(|(key, value)| (key.into(), value.into())).collect()));
        }
    }
    Err(waiting(name, "this node has rebooted, and Docker has no container with the variables"))
}
