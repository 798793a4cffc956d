//! The pod conditions that the agent reports.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::pod::{AGENT_CONDITIONS, DISRUPTION_TARGET};
use quorate_runtime::Role;

use super::{Input, seconds};
use crate::pods::plan::{SHUTDOWN_MESSAGE, TERMINATION_BY_NODE, Termination};

/// Sets the conditions that follow from the state of the containers. `incomplete` names the init
/// containers that hold up the others.
pub(super) fn update(
    input: &Input<'_>,
    status: &mut PodStatus,
    incomplete: &[&str],
    containers: &[&ContainerStatus],
) {
    let unready: Vec<&str> =
        containers.iter().filter(|s| !s.ready).map(|s| s.name.as_str()).collect();
    let reason = match status.phase.as_deref() {
        Some("Succeeded") => "PodCompleted",
        Some("Failed") => "PodFailed",
        _ => "ContainersNotReady",
    };
    let message = format!("containers with unready status: [{}]", unready.join(" "));
    let not_ready = (!unready.is_empty()).then_some((reason, message));
    let uninitialized = (!incomplete.is_empty()).then(|| {
        let message = format!("containers with incomplete status: [{}]", incomplete.join(" "));
        ("ContainersNotInitialized", message)
    });
    let mut list = status.conditions.take().unwrap_or_default();
    // The agent reports only its own conditions.
    list.retain(|condition| AGENT_CONDITIONS.contains(&condition.type_.as_str()));
    set(&mut list, "PodScheduled", None, input.now);
    // A terminal status is the last one, and the sandbox stops only after it.
    let has_sandbox = !matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
        && input.records.iter().any(|r| r.role == Role::Sandbox && r.is_running());
    let value = if has_sandbox { "True" } else { "False" };
    put(&mut list, "PodReadyToStartContainers", value, None, input.now);
    set(&mut list, "Initialized", uninitialized, input.now);
    set(&mut list, "ContainersReady", not_ready.clone(), input.now);
    let not_ready = not_ready.or_else(|| gate(input.pod));
    set(&mut list, "Ready", not_ready, input.now);
    let disruption = match &input.memory.termination {
        Some(Termination::Evicted { message, node_pressure: true }) => Some(message.as_str()),
        Some(Termination::Shutdown) => Some(SHUTDOWN_MESSAGE),
        _ => None,
    };
    if let Some(message) = disruption {
        // The condition was filtered out above. Restore it to keep its transition time.
        let before = input.previous.conditions.iter().flatten();
        list.extend(before.filter(|one| one.type_ == DISRUPTION_TARGET).cloned());
        let cause = Some((TERMINATION_BY_NODE, message.to_owned()));
        put(&mut list, DISRUPTION_TARGET, "True", cause, input.now);
    }
    for condition in &mut list {
        condition.observed_generation = input.pod.metadata.generation;
    }
    status.conditions = Some(list);
}

/// The reason and message for the first readiness gate that is not True in the assigned pod's
/// status.
fn gate(pod: &Pod) -> Option<(&'static str, String)> {
    let gates = pod.spec.iter().flat_map(|spec| spec.readiness_gates.iter().flatten());
    let open = |kind: &str| {
        let mut conditions = pod.status.iter().flat_map(|s| s.conditions.iter().flatten());
        conditions.any(|c| c.type_ == kind && c.status == "True")
    };
    let closed = gates.map(|gate| gate.condition_type.as_str()).find(|kind| !open(kind))?;
    let text = format!("the status of pod readiness gate \"{closed}\" is not \"True\"");
    Some(("ReadinessGatesNotReady", text))
}

/// Sets a condition to True, or to False with the reason and message in `problem`.
fn set(list: &mut Vec<PodCondition>, kind: &str, problem: Option<(&str, String)>, now: Timestamp) {
    let value = if problem.is_none() { "True" } else { "False" };
    put(list, kind, value, problem, now);
}

/// Adds or replaces a condition. Its `lastTransitionTime` is kept if its status is unchanged.
pub fn put(
    list: &mut Vec<PodCondition>,
    kind: &str,
    value: &str,
    cause: Option<(&str, String)>,
    now: Timestamp,
) {
    let since = list
        .iter()
        .find(|c| c.type_ == kind && c.status == value)
        .and_then(|c| c.last_transition_time.clone())
        .unwrap_or_else(|| Time(seconds(now)));
    let condition = PodCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: cause.as_ref().map(|(reason, _)| (*reason).to_owned()),
        message: cause.map(|(_, message)| message),
        last_transition_time: Some(since),
        ..Default::default()
    };
    match list.iter_mut().find(|c| c.type_ == kind) {
        Some(present) => *present = condition,
        None => list.push(condition),
    }
}
