//! Node health: the lifecycle controller's verdicts, and the Ready condition and taints that follow
//! from each. No I/O.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};
use quorate_objects::fault::{DRAIN_CONDITION, DRAIN_TAINT};
use quorate_objects::node::{self, NETWORK_UNAVAILABLE, UNREACHABLE};
use quorate_objects::{pod_network, time};

use super::{NO_NETWORK, NOT_READY, PRESSURES, has_taint};

/// Time that a connected agent has to apply its assignments. A new leader syncs a few nodes at a time.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const SILENT: &str = "the agent stopped posting node status";

/// The lifecycle controller's classification of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeHealth {
    /// A heartbeat arrived within the grace period.
    Ready,
    /// Ready, but its pods cannot reach pods on other nodes. The node gets no new pods and no
    /// traffic.
    Isolated,
    /// Heartbeats arrive, and the agent has yet to apply its assignments. The node stays as it is.
    Syncing,
    /// Still syncing after [`SYNC_TIMEOUT`]. The node gets no new pods, and its pods keep running.
    SyncFailed,
    /// Heartbeats arrive from an agent that [is too old](node::is_too_old). The node gets no new
    /// pods, and its pods keep running.
    AgentTooOld,
    /// Heartbeats arrive, but the container runtime does not respond: pods run unsupervised.
    RuntimeDown,
    /// The agent is stopping the pods, because the machine or the container runtime is going down.
    ShuttingDown,
    /// No master received a heartbeat within the grace period.
    Unreachable,
    /// Unreachable, but the brake or the rate limit holds back evictions. Only traffic leaves.
    EvictionDeferred,
    /// No master reaches it or most other nodes, but agents do, or have yet to report. It keeps its
    /// pods and its traffic.
    MastersCutOff,
    /// Only other masters receive its heartbeats. The leader cannot send it assignments, and its
    /// pods keep running.
    UnreachableFromLeader,
}

/// Whether at least half of the Ready nodes that run the network check are isolated.
pub(super) fn most_isolated(nodes: &[Arc<Node>]) -> bool {
    let is_checked = |one: &&Arc<Node>| {
        let check = node::condition(one, pod_network::HEALTHY);
        node::is_ready(one) && check.is_some_and(|check| check.status != "Unknown")
    };
    let checked = || nodes.iter().filter(is_checked);
    checked().filter(|one| pod_network::reports_isolation(one)).count() * 2 >= checked().count()
}

/// A node becomes Ready only once it has applied its assignments. A node that is already Ready
/// stays so while it syncs, and its taints are kept up to date.
pub(super) fn with_sync(
    node: &Node,
    health: NodeHealth,
    unsynced_for: Option<Duration>,
) -> NodeHealth {
    let is_ready = node::condition(node, node::READY).is_some_and(|c| c.status == "True");
    match (health, unsynced_for) {
        (NodeHealth::Ready, Some(time)) if time >= SYNC_TIMEOUT => NodeHealth::SyncFailed,
        (NodeHealth::Ready, Some(_)) if !is_ready => NodeHealth::Syncing,
        _ => health,
    }
}

/// The Ready condition that the node should have, or `None` if it already has it.
pub(crate) fn condition(node: &Node, verdict: NodeHealth) -> Option<NodeCondition> {
    let (status, reason, message) = match verdict {
        NodeHealth::Ready | NodeHealth::Isolated => {
            ("True", "AgentReady", "the agent is posting ready status")
        }
        NodeHealth::Syncing => return None,
        NodeHealth::SyncFailed => (
            "False",
            "AssignmentsNotApplied",
            "the agent is connected, but has not applied its assignments; see its log",
        ),
        NodeHealth::AgentTooOld => (
            "False",
            node::AGENT_TOO_OLD,
            "the agent is too old for the masters, and gets no assignments; its pods keep running",
        ),
        NodeHealth::RuntimeDown => {
            ("False", node::RUNTIME_NOT_READY, "the agent cannot reach its container runtime")
        }
        NodeHealth::ShuttingDown => ("False", node::SHUTDOWN, "the node is shutting down"),
        NodeHealth::EvictionDeferred => ("Unknown", node::EVICTION_DEFERRED, SILENT),
        NodeHealth::Unreachable | NodeHealth::MastersCutOff | NodeHealth::UnreachableFromLeader => {
            ("Unknown", "NodeStatusUnknown", SILENT)
        }
    };
    let present = node::condition(node, node::READY).filter(|old| old.status == status);
    let same_cause = |old: &NodeCondition| match verdict {
        NodeHealth::Ready | NodeHealth::Isolated => true,
        // The taint is written after the condition, and the node must count as down in between.
        NodeHealth::Unreachable if !node::is_lost(node) => true,
        _ => old.reason.as_deref() == Some(reason),
    };
    if present.is_some_and(same_cause) {
        return None;
    }
    // An outage counts from its start, whatever its reason becomes.
    let outage = present.filter(|_| status == "Unknown");
    let since = outage.and_then(|old| old.last_transition_time.clone());
    Some(NodeCondition {
        type_: node::READY.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_heartbeat_time: Some(time::now()),
        last_transition_time: Some(since.unwrap_or_else(time::now)),
    })
}

/// Whether a NoExecute taint lacks `timeAdded`, which `kubectl taint` does not set. Eviction delays
/// count from that time, across leader changes.
fn is_undated(taint: &Taint) -> bool {
    taint.effect == "NoExecute" && taint.time_added.is_none()
}

/// The taints that the node should have, or `None` if it already has them.
pub(crate) fn taints(node: &Node, verdict: NodeHealth) -> Option<Vec<Taint>> {
    let mut wanted: Vec<(&str, &str)> = match verdict {
        NodeHealth::Ready => vec![],
        NodeHealth::Isolated => vec![(NO_NETWORK, "NoSchedule")],
        NodeHealth::Syncing => return None,
        NodeHealth::SyncFailed | NodeHealth::AgentTooOld => vec![(NOT_READY, "NoSchedule")],
        NodeHealth::RuntimeDown | NodeHealth::ShuttingDown => {
            vec![(NOT_READY, "NoSchedule"), (NOT_READY, "NoExecute")]
        }
        NodeHealth::Unreachable => vec![(UNREACHABLE, "NoSchedule"), (UNREACHABLE, "NoExecute")],
        NodeHealth::EvictionDeferred
        | NodeHealth::MastersCutOff
        | NodeHealth::UnreachableFromLeader => {
            vec![(UNREACHABLE, "NoSchedule")]
        }
    };
    for (kind, key) in [(NETWORK_UNAVAILABLE, NO_NETWORK), (DRAIN_CONDITION, DRAIN_TAINT)]
        .into_iter()
        .chain(PRESSURES)
    {
        if node::condition(node, kind).is_some_and(|c| c.status == "True") {
            wanted.push((key, "NoSchedule"));
        }
    }
    wanted.dedup();
    // A pressure taint on a node that does not report its condition was set by the operator.
    let ours = |taint: &Taint| {
        let follows = |(kind, key): &(&str, &str)| {
            taint.key == *key
                && taint.effect == "NoSchedule"
                && node::condition(node, kind).is_some()
        };
        [UNREACHABLE, NOT_READY, NO_NETWORK, DRAIN_TAINT].contains(&taint.key.as_str())
            || PRESSURES.iter().any(follows)
    };
    let present = node.spec.as_ref().and_then(|s| s.taints.clone()).unwrap_or_default();
    let right = present.iter().filter(|taint| ours(taint)).count() == wanted.len()
        && wanted.iter().all(|(key, effect)| has_taint(node, key, effect));
    if right && !present.iter().any(is_undated) {
        return None;
    }
    // Existing taints keep their `timeAdded`.
    let (kept, mut taints): (Vec<_>, Vec<_>) = present.into_iter().partition(ours);
    for (key, effect) in wanted {
        let old = kept.iter().find(|t| t.key == key && t.effect == effect).cloned();
        taints.push(old.unwrap_or_else(|| Taint {
            key: key.to_owned(),
            value: None,
            effect: effect.to_owned(),
            time_added: Some(time::now()),
        }));
    }
    for taint in taints.iter_mut().filter(|taint| is_undated(taint)) {
        taint.time_added = Some(time::now());
    }
    Some(taints)
}
