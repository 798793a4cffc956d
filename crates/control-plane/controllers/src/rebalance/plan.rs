//! Rebalance planner: selects the pods to move. Does no I/O.
//!
//! A pod is moved only if another eligible node runs at least two fewer pods of the same owner, or
//! one fewer and clearly fewer pods in total. Every move therefore makes the cluster more even, and
//! no move is undone by the next.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use quorate_objects::{affinity, pod};

/// Pods with this annotation set to `false` stay where they are.
pub(super) const ANNOTATION: &str = "quorate.dev/rebalance";
/// A node is clearly less loaded than another if it runs at least this many fewer pods, and also
/// meets [`MIN_POD_GAP_PERCENT`].
const MIN_POD_GAP: usize = 4;
/// The minimum difference in pods, as a percentage of the busier node's pods.
const MIN_POD_GAP_PERCENT: usize = 25;

/// A snapshot of the cluster.
pub(super) struct State {
    /// Nodes that are ready, schedulable, and have been so for a while.
    pub nodes: Vec<Arc<Node>>,
    /// All pods that are bound and active.
    pub pods: Vec<Arc<Pod>>,
}

/// A pod to evict for a better balance.
#[derive(Clone, Debug)]
pub(super) struct Move {
    pub pod: Arc<Pod>,
    /// A better node for the pod. The scheduler makes the actual choice.
    pub towards: String,
    gain: (usize, usize),
}

/// The namespace and uid of a controller.
type Owner<'a> = (&'a str, &'a str);

fn owner_of(object: &Pod) -> Option<Owner<'_>> {
    let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
    pod::controller_of(&object.metadata).map(|owner| (namespace, owner.uid.as_str()))
}

/// Whether a ReplicaSet or a ReplicationController replaces the pod.
pub(super) fn is_replicated(object: &Pod) -> bool {
    pod::controller_of(&object.metadata)
        .is_some_and(|owner| matches!(owner.kind.as_str(), "ReplicaSet" | "ReplicationController"))
}

/// Whether the pod may be moved: it is ready and replicated, has not opted out, and has no PVC or
/// hostPath.
fn may_move(object: &Pod) -> bool {
    let annotations = object.metadata.annotations.as_ref();
    let allowed = annotations.and_then(|a| a.get(ANNOTATION)).is_none_or(|value| value != "false");
    let mut volumes = object.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let free = volumes.all(|v| v.persistent_volume_claim.is_none() && v.host_path.is_none());
    is_replicated(object) && allowed && free && pod::is_ready(object)
}

fn accepts(node: &Node, object: &Pod) -> bool {
    // Check the pod's own constraints, ignoring the node that it is bound to.
    let Some(spec) = object.spec.as_ref() else { return false };
    let spec = PodSpec { node_name: None, ..spec.clone() };
    let taints = node.spec.as_ref().and_then(|s| s.taints.clone()).unwrap_or_default();
    affinity::allows(&spec, node)
        && pod::untolerated(object, &taints, &["NoSchedule", "NoExecute"]).is_none()
}

/// The moves that improve the balance, best first, and at most one per owner.
pub(super) fn moves(state: &State) -> Vec<Move> {
    let mut total: HashMap<&str, usize> = HashMap::new();
    let mut owned: HashMap<(Owner<'_>, &str), usize> = HashMap::new();
    for object in &state.pods {
        let Some(node) = pod::node_name(object) else { continue };
        *total.entry(node).or_default() += 1;
        if let Some(owner) = owner_of(object) {
            *owned.entry((owner, node)).or_default() += 1;
        }
    }
    let mut best: HashMap<Owner<'_>, Move> = HashMap::new();
    for object in state.pods.iter().filter(|object| may_move(object)) {
        let (Some(owner), Some(here)) = (owner_of(object), pod::node_name(object)) else {
            continue;
        };
        let mine = owned.get(&(owner, here)).copied().unwrap_or_default();
        let all = total.get(here).copied().unwrap_or_default();
        for node in &state.nodes {
            let there = node.metadata.name.as_deref().unwrap_or_default();
            let theirs = owned.get(&(owner, there)).copied().unwrap_or_default();
            let others = total.get(there).copied().unwrap_or_default();
            let (spread, load) = (mine.saturating_sub(theirs), all.saturating_sub(others));
            let emptier = load >= MIN_POD_GAP && load * 100 >= all * MIN_POD_GAP_PERCENT;
            if there == here || !(spread >= 2 || spread >= 1 && emptier) {
                continue;
            }
            let gain = (spread, load);
            let better = best.get(&owner).is_none_or(|known| gain > known.gain);
            if better && accepts(node, object) {
                let pod = Arc::clone(object);
                best.insert(owner, Move { pod, towards: there.to_owned(), gain });
            }
        }
    }
    let mut moves: Vec<Move> = best.into_values().collect();
    moves.sort_by(|a, b| {
        let name = |one: &Move| one.pod.metadata.name.clone();
        b.gain.cmp(&a.gain).then_with(|| name(a).cmp(&name(b)))
    });
    moves
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
