//! Restart decisions: the pod's and the container's `restartPolicy`, `restartPolicyRules`, and the
//! pod outcome that follows from them.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, Pod};
use quorate_runtime::{ContainerInfo, Role};
use serde::{Deserialize, Serialize};

use super::{WorkerState, is_sidecar, newest};
use crate::pods::backoff;

/// Why the agent stops a container of a running pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kill {
    /// A liveness or startup probe failed. This is a failure whatever the exit code is.
    Unhealthy,
    /// The container's image has changed, or its `resizePolicy` requires a restart. It restarts
    /// without backoff, whatever the restart policy. Stored under the name that older agents know.
    #[serde(rename = "Resize")]
    SpecChanged,
    /// The node is shutting down. The container restarts afterwards without backoff, whatever its
    /// exit code.
    Shutdown,
}

/// Marks the running containers whose image differs from the spec's for replacement. One that has
/// already exited follows its restart policy, as under the kubelet.
pub fn mark_changed_images(pod: &Pod, records: &[ContainerInfo], memory: &mut WorkerState) {
    let Some(spec) = pod.spec.as_ref() else { return };
    for record in records.iter().filter(|record| record.is_running()) {
        let mut all = spec.init_containers.iter().flatten().chain(&spec.containers);
        if all.any(|one| one.name == record.container && has_new_image(one, record))
            && memory.kills.get(&record.id) != Some(&Kill::Shutdown)
        {
            memory.kills.insert(record.id.clone(), Kill::SpecChanged);
        }
    }
}

pub(super) fn has_new_image(container: &Container, record: &ContainerInfo) -> bool {
    container.image.as_deref().is_some_and(|image| image != record.image)
}

#[must_use]
pub fn restarts(pod: &Pod, record: &ContainerInfo, memory: &WorkerState) -> bool {
    let Some(spec) = pod.spec.as_ref() else { return false };
    if pod.metadata.deletion_timestamp.is_some() || record.role == Role::Ephemeral {
        return false;
    }
    let init = record.role == Role::Init;
    let inits = spec.init_containers.as_deref().unwrap_or_default();
    let list: &[Container] = if init { inits } else { &spec.containers };
    let Some(container) = list.iter().find(|c| c.name == record.container) else { return false };
    let kill = memory.kills.get(&record.id);
    if (init && is_sidecar(container)) || matches!(kill, Some(Kill::SpecChanged | Kill::Shutdown)) {
        return true;
    }
    if init && !failed(record) {
        return false;
    }
    let code = if record.start_failed() { 128 } else { record.exit_code };
    if container.restart_policy_rules.iter().flatten().any(|rule| asks_restart(rule, code)) {
        return true;
    }
    match container.restart_policy.as_deref().or(spec.restart_policy.as_deref()) {
        Some("Never") => false,
        Some("OnFailure") => failed(record) || kill.is_some(),
        _ => true,
    }
}

fn failed(record: &ContainerInfo) -> bool {
    record.start_failed() || record.exit_code != 0
}

fn asks_restart(rule: &ContainerRestartRule, code: i32) -> bool {
    let Some(codes) = rule.exit_codes.as_ref().filter(|_| rule.action == "Restart") else {
        return false;
    };
    let listed = codes.values.iter().flatten().any(|value| *value == code);
    match codes.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        _ => false,
    }
}

/// Returns the backoff before an exited container restarts, and the new failure count.
#[must_use]
pub fn restart_delay(record: &ContainerInfo) -> (SignedDuration, u32) {
    let failures = recent_failures(record);
    (backoff::delay(failures), failures + 1)
}

/// The consecutive failures before this container, or 0 if it ran long enough to reset the backoff.
pub(super) fn recent_failures(record: &ContainerInfo) -> u32 {
    if backoff::resets_backoff(record.started_at, record.end_time()) { 0 } else { record.failures }
}

/// The restart policy that applies to an app container.
#[must_use]
pub fn restart_policy<'a>(pod: &'a Pod, name: &str) -> &'a str {
    let policy = pod.spec.as_ref().and_then(|spec| {
        let container = spec.containers.iter().find(|container| container.name == name)?;
        container.restart_policy.as_deref().or(spec.restart_policy.as_deref())
    });
    policy.unwrap_or("Always")
}

/// The pod's outcome according to its containers: `Some(true)` if it succeeded, `Some(false)` if it
/// failed, `None` if it has not finished.
#[must_use]
pub fn outcome(pod: &Pod, records: &[ContainerInfo], memory: &WorkerState) -> Option<bool> {
    let spec = pod.spec.as_ref()?;
    for init in spec.init_containers.iter().flatten().filter(|init| !is_sidecar(init)) {
        if let Some(record) = newest(records, Role::Init, &init.name)
            && record.ended()
            && failed(record)
            && !restarts(pod, record, memory)
        {
            return Some(false);
        }
    }
    let mut success = true;
    for container in &spec.containers {
        let record = newest(records, Role::App, &container.name)?;
        if !record.ended() || restarts(pod, record, memory) {
            return None;
        }
        success &= !failed(record);
    }
    Some(success)
}
