//! Endpoint conditions: which of a Service's pods receive traffic. No I/O.
//!
//! Traffic avoids a node that is unreachable, isolated or shutting down, unless the Service has no
//! other endpoint. An unreachable node's pods may still work: its agent may have crashed, or lost
//! its connection to the masters.

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::discovery::v1::EndpointConditions;
use quorate_objects::{node, pod, pod_network};

/// The state of a pod's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeState {
    Up,
    ShuttingDown,
    Unreachable,
    Deleted,
}

impl NodeState {
    pub(super) fn of(object: Option<&Node>) -> Self {
        match object {
            None => Self::Deleted,
            Some(object) if node::is_down(object) || pod_network::is_avoided(object) => {
                Self::Unreachable
            }
            Some(object) if node::is_shutting_down(object) => Self::ShuttingDown,
            Some(_) => Self::Up,
        }
    }
}

/// The conditions of each pod's endpoint. `publish_all` is `publishNotReadyAddresses`.
pub(super) fn conditions(pods: &[(&Pod, NodeState)], publish_all: bool) -> Vec<EndpointConditions> {
    let reported = |object: &Pod| pod::is_ready(object) || pod::is_presumed_unready(object);
    let serving = || pods.iter().filter(|(object, _)| reported(object));
    let any_stays =
        serving().any(|(object, node)| *node == NodeState::Up && !pod::is_deleting(object));
    let any_reachable =
        serving().any(|(_, node)| matches!(node, NodeState::Up | NodeState::ShuttingDown));
    let of = |(object, node): &(&Pod, NodeState)| {
        let serving = reported(object)
            && match node {
                NodeState::Up | NodeState::ShuttingDown => true,
                NodeState::Unreachable => !any_reachable,
                NodeState::Deleted => false,
            };
        // A terminating endpoint still receives node-local traffic.
        let terminating =
            pod::is_deleting(object) || (*node == NodeState::ShuttingDown && any_stays);
        EndpointConditions {
            ready: Some((serving && !terminating) || publish_all),
            serving: Some(serving),
            terminating: Some(terminating),
        }
    };
    pods.iter().map(of).collect()
}
