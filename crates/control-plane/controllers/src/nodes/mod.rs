//! Node controllers: node lifecycle, pod CIDR allocation, taint-based eviction, fencing and pod
//! garbage collection, and forecasts of what they would do.

mod brake;
mod eviction;
mod fencing;
pub(crate) mod forecast;
mod health;
mod lifecycle;
pub(crate) mod mobility;
mod outage;
mod pod_cidr;
mod pod_gc;
mod roles;

pub use eviction::TaintEviction;
pub use fencing::Fencing;
pub use lifecycle::NodeLifecycle;
pub use pod_cidr::NodeCidrAllocator;
pub use pod_gc::PodCollector;
pub use roles::NodeRoles;

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
pub(crate) use quorate_objects::node::NO_NETWORK;
use quorate_objects::{kinds, pod};
use quorate_registry::{Propagation, WriteOptions};

use crate::framework::{Context, ControllerError};

/// The taint of a node that is reachable but not ready.
pub(crate) const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The node conditions that report a shortage, and the taint that each causes.
pub(crate) const PRESSURES: [(&str, &str); 3] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
];

pub(crate) fn has_taint(node: &Node, key: &str, effect: &str) -> bool {
    taints_of(node).iter().any(|taint| taint.key == key && taint.effect == effect)
}

fn taints_of(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// Deletes a pod because of its node. First sets the DisruptionTarget condition, with `why` as
/// reason and message, so that a Job's pod failure policy can tell the deletion from a failure.
async fn disrupt(
    context: &Context,
    object: &Pod,
    grace_seconds: Option<u32>,
    why: (&str, &str),
) -> Result<(), ControllerError> {
    if !pod::is_terminal(object) {
        let options = WriteOptions::fenced(context.term());
        context.registry().mark_disrupted(object, why, &options).await?;
    }
    context.delete(&kinds::POD, &object.metadata, grace_seconds, Propagation::Background).await
}
