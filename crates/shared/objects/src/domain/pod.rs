//! Pod accessors shared by the scheduler, controllers and agents: phase, conditions, resource
//! requests, QoS class, tolerations and owners.

mod resources;

use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, Pod, PodCondition, PodTemplateSpec, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::{Metadata, Resource};

pub(crate) use self::resources::default_pod_level_resources;
pub use self::resources::{
    Bound, extended_requests, has_pod_level_resources, held_totals, is_extended, peak, qos_class,
    requests, totals,
};
use crate::kind::Typed;

/// What a pod needs of a node, or what a node has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Resources {
    /// Thousandths of a processor.
    pub cpu_millis: i64,
    /// Bytes of memory.
    pub memory_bytes: i64,
    /// Bytes of the node's own disk (`ephemeral-storage`).
    pub ephemeral_bytes: i64,
    /// Number of pods (1 for a pod).
    pub pods: i64,
}

impl Resources {
    /// Both together.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            ephemeral_bytes: self.ephemeral_bytes.saturating_add(other.ephemeral_bytes),
            pods: self.pods.saturating_add(other.pods),
        }
    }

    /// What is left without `other`.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_sub(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
            ephemeral_bytes: self.ephemeral_bytes.saturating_sub(other.ephemeral_bytes),
            pods: self.pods.saturating_sub(other.pods),
        }
    }
}

/// `status.reason` of a pod that its node refused because another pod holds one of its host ports.
pub const PORTS_TAKEN: &str = "NodePorts";
/// Reason of a container's exit that a node shutdown, a power cut or the loss of its sandbox caused.
pub const INTERRUPTED: &str = "Interrupted";

/// The pod's phase; `Pending` when there is none.
#[must_use]
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or("Pending")
}

/// Has it ended for good (Succeeded or Failed)?
#[must_use]
pub fn is_terminal(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Has its node refused it because of [`PORTS_TAKEN`]?
#[must_use]
pub fn is_refused_for_ports(pod: &Pod) -> bool {
    is_terminal(pod) && pod.status.as_ref().and_then(|s| s.reason.as_deref()) == Some(PORTS_TAKEN)
}

/// Is it being deleted?
#[must_use]
pub fn is_deleting(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Neither ended nor being deleted.
#[must_use]
pub fn is_active(pod: &Pod) -> bool {
    !is_terminal(pod) && !is_deleting(pod)
}

/// Is the condition Ready true?
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|c| c.status == "True")
}

/// The node it is bound to.
#[must_use]
pub fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
}

/// Its address.
#[must_use]
pub fn pod_ip(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.pod_ip.as_deref().filter(|ip| !ip.is_empty())
}

/// The conditions that a pod's agent sets. Others belong to others: readiness gates, disruptions.
pub const AGENT_CONDITIONS: [&str; 8] = [
    "PodScheduled",
    "PodReadyToStartContainers",
    "Initialized",
    "ContainersReady",
    "Ready",
    "PodResizePending",
    "PodResizeInProgress",
    super::fencing::CONDITION,
];

/// Annotation of a pod: the agent keeps its containers' output for the first `attach`.
pub const HOLD_OUTPUT: &str = "quorate.dev/hold-output";

/// Whether the pod's [`HOLD_OUTPUT`] annotation is `true`.
#[must_use]
pub fn holds_output(pod: &Pod) -> bool {
    let value = pod.metadata.annotations.as_ref().and_then(|all| all.get(HOLD_OUTPUT));
    value.is_some_and(|value| value == "true")
}

/// The condition of a pod that goes for no fault of its own.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// The condition that says what will happen to a pod during an outage of its node, and when.
pub const NODE_UNAVAILABLE: &str = "quorate.dev/NodeUnavailable";
/// Reason of [`NODE_UNAVAILABLE`]: a replacement is starting on another node.
pub const REPLACING: &str = "Replacing";
/// Reason of [`NODE_UNAVAILABLE`]: the replacement cannot be created or scheduled.
pub const REPLACEMENT_BLOCKED: &str = "ReplacementBlocked";
/// Reason of a Ready condition that the leader set to false because the node is unreachable.
pub const NODE_LOST: &str = "NodeLost";

/// The reason of a condition.
#[must_use]
pub fn condition_reason<'a>(pod: &'a Pod, condition_type: &str) -> Option<&'a str> {
    condition(pod, condition_type)?.reason.as_deref()
}

/// Whether the pod only remains until a replacement on another node is Ready.
#[must_use]
pub fn is_being_replaced(pod: &Pod) -> bool {
    matches!(condition_reason(pod, NODE_UNAVAILABLE), Some(REPLACING | REPLACEMENT_BLOCKED))
}

/// Whether its agent last reported it Ready, and it counts as unready only because its node is
/// unreachable.
#[must_use]
pub fn is_presumed_unready(pod: &Pod) -> bool {
    condition_reason(pod, "Ready") == Some(NODE_LOST)
}

/// A condition by its type.
#[must_use]
pub fn condition<'a>(pod: &'a Pod, condition_type: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == condition_type)
}

/// Sets a condition; the time of transition changes only when the status does. Says whether
/// anything changed.
pub fn set_condition(
    pod: &mut Pod,
    condition_type: &str,
    status: &str,
    reason: Option<&str>,
    message: Option<&str>,
) -> bool {
    let conditions = pod.status.get_or_insert_default().conditions.get_or_insert_default();
    let present = conditions.iter().position(|c| c.type_ == condition_type);
    let reason = reason.map(str::to_owned);
    let message = message.map(str::to_owned);
    let new = PodCondition {
        type_: condition_type.to_owned(),
        status: status.to_owned(),
        reason,
        message,
        last_transition_time: Some(crate::values::time::now()),
        ..PodCondition::default()
    };
    let Some(index) = present else {
        conditions.push(new);
        return true;
    };
    let old = &mut conditions[index];
    if old.status == new.status && old.reason == new.reason && old.message == new.message {
        return false;
    }
    let since = if old.status == new.status {
        old.last_transition_time.take()
    } else {
        new.last_transition_time.clone()
    };
    *old = PodCondition { last_transition_time: since, ..new };
    true
}

/// The statuses of its containers.
pub fn container_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten())
}

/// Whether an init container keeps running beside the pod's containers.
#[must_use]
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Does the toleration tolerate the taint? (Time limits are not looked at.)
#[must_use]
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let filled = |text: &Option<String>| text.clone().filter(|t| !t.is_empty());
    if filled(&toleration.effect).is_some_and(|effect| effect != taint.effect) {
        return false;
    }
    let exists = toleration.operator.as_deref() == Some("Exists");
    match filled(&toleration.key) {
        None => exists,
        Some(key) if key != taint.key => false,
        Some(_) if exists => true,
        Some(_) => filled(&toleration.value) == filled(&taint.value),
    }
}

/// The first of `taints` with one of `effects` that no toleration of the pod tolerates.
#[must_use]
pub fn untolerated<'a>(pod: &Pod, taints: &'a [Taint], effects: &[&str]) -> Option<&'a Taint> {
    let tolerations = pod.spec.as_ref().and_then(|s| s.tolerations.as_deref()).unwrap_or_default();
    taints
        .iter()
        .filter(|taint| effects.contains(&taint.effect.as_str()))
        .find(|taint| !tolerations.iter().any(|toleration| tolerates(toleration, taint)))
}

/// The owner that controls the object.
#[must_use]
pub fn controller_of(meta: &ObjectMeta) -> Option<&OwnerReference> {
    meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

/// A reference that makes `owner` the controller of an object.
#[must_use]
pub fn controller_reference<T: Typed>(owner: &T) -> OwnerReference {
    let meta = Metadata::metadata(owner);
    OwnerReference {
        api_version: <T as Resource>::API_VERSION.to_owned(),
        kind: <T as Resource>::KIND.to_owned(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// A pod from a template; the caller sets names and owner.
#[must_use]
pub fn from_template(template: &PodTemplateSpec) -> Pod {
    let meta = template.metadata.clone().unwrap_or_default();
    Pod {
        metadata: ObjectMeta {
            labels: meta.labels,
            annotations: meta.annotations,
            finalizers: meta.finalizers,
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

/// Frees spare capacity. Lists come out of the decoder with room for four, and most pods have one
/// container, whose status is large: masters keep tens of thousands of them decoded.
pub fn shrink_lists(pod: &mut Pod) {
    if let Some(spec) = &mut pod.spec {
        spec.containers.shrink_to_fit();
        fit(&mut spec.init_containers);
        fit(&mut spec.volumes);
        for container in &mut spec.containers {
            fit(&mut container.volume_mounts);
        }
    }
    if let Some(status) = &mut pod.status {
        fit(&mut status.conditions);
        fit(&mut status.container_statuses);
        fit(&mut status.init_container_statuses);
    }
}

fn fit<T>(list: &mut Option<Vec<T>>) {
    if let Some(list) = list {
        list.shrink_to_fit();
    }
}
