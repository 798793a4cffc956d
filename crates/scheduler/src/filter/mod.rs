//! Node filters (predicates): decide whether a pod may run on a node. Rejections use the same
//! messages as kube-scheduler.

mod pods;
mod spread;
mod volumes;

use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Taint, Toleration};
use quorate_objects::pod::{Resources, tolerates};

pub(crate) use self::pods::PodRules;
pub(crate) use self::volumes::check_volumes;
use crate::reason::{InsufficientResource, Reason};
use crate::requirements::PodRequirements;
use crate::snapshot::{ClusterSnapshot, NodeInfo, PodId, PodKey, matches_selector};

/// The taint that a pod must tolerate to run on a node that is unreachable or not ready.
static NOT_READY: LazyLock<Taint> = LazyLock::new(|| no_schedule("node.kubernetes.io/not-ready"));
static CORDONED: LazyLock<Taint> =
    LazyLock::new(|| no_schedule("node.kubernetes.io/unschedulable"));

/// A node with the pods in `without` hypothetically removed, for simulating preemption.
#[derive(Clone, Copy)]
pub(crate) struct NodeView<'a> {
    pub snapshot: &'a ClusterSnapshot,
    pub slot: usize,
    pub without: &'a [PodId],
    /// Total requests of the removed pods.
    pub freed: Resources,
}

impl<'a> NodeView<'a> {
    /// A view with no pods removed.
    pub fn of(snapshot: &'a ClusterSnapshot, slot: usize) -> Self {
        Self { snapshot, slot, without: &[], freed: Resources::default() }
    }

    pub fn node(&self) -> &'a NodeInfo {
        &self.snapshot.nodes()[self.slot]
    }

    /// Requirements of the removed pods.
    fn gone(&self) -> impl Iterator<Item = &'a PodRequirements> + use<'a> {
        let snapshot = self.snapshot;
        self.without.iter().filter_map(|id| snapshot.pod(*id)).map(|pod| pod.class.needs())
    }

    /// Requirements of the pods nominated to this node with equal or higher priority, except `own`.
    fn nominated<'b>(
        &self,
        needs: &'b PodRequirements,
        own: Option<&'b PodKey>,
    ) -> impl Iterator<Item = &'a PodRequirements> + use<'a, 'b> {
        let nominated = self.node().nominated.iter();
        nominated
            .filter(move |n| n.class.needs().priority >= needs.priority && Some(&n.key) != own)
            .map(|n| n.class.needs())
    }

    fn free(&self, needs: &PodRequirements, own: Option<&PodKey>) -> Resources {
        let kept = self.node().free();
        let kept = self.nominated(needs, own).fold(kept, |free, n| free.minus(n.requests));
        kept.plus(self.freed)
    }

    fn free_extended(&self, name: &str, needs: &PodRequirements, own: Option<&PodKey>) -> i64 {
        let node = self.node();
        let of = |list: &std::collections::BTreeMap<String, i64>| {
            list.get(name).copied().unwrap_or_default()
        };
        let free = of(&node.allocatable_extended).saturating_sub(of(&node.allocated_extended));
        let kept = self.nominated(needs, own).map(|n| of(&n.extended));
        let free = kept.fold(free, i64::saturating_sub);
        self.gone().map(|n| of(&n.extended)).fold(free, i64::saturating_add)
    }
}

/// Runs the node-local filters, cheapest first. The capacity reserved for the nominated pod `own`
/// counts as free.
///
/// # Errors
/// The first rejection.
pub(crate) fn check(
    needs: &PodRequirements,
    view: NodeView<'_>,
    own: Option<&PodKey>,
) -> Result<(), Reason> {
    let node = view.node();
    if needs.node_name.as_deref().is_some_and(|name| *name != *node.name) {
        return Err(Reason::NodeName);
    }
    if node.unschedulable && !tolerated(&needs.tolerations, &CORDONED) {
        return Err(Reason::Unschedulable);
    }
    if let Some(taint) = untolerated(&needs.tolerations, &node.taints) {
        let value = taint.value.clone().unwrap_or_default();
        return Err(Reason::Taint { key: taint.key.clone(), value });
    }
    if !node.ready && !tolerated(&needs.tolerations, &NOT_READY) {
        return Err(Reason::NotReady);
    }
    if !matches_affinity(needs, node) {
        return Err(Reason::NodeAffinity);
    }
    if !needs.features.iter().all(|feature| node.features.contains(feature)) {
        return Err(Reason::Features);
    }
    if !needs.host_ports.is_empty() && !ports_free(needs, view, own) {
        return Err(Reason::Ports);
    }
    fits(needs, view, own)
}

fn ports_free(needs: &PodRequirements, view: NodeView<'_>, own: Option<&PodKey>) -> bool {
    let there = view.node().host_ports.iter();
    let there = there.filter(|(owner, _)| !view.without.contains(owner)).map(|(_, port)| port);
    let kept = view.nominated(needs, own).flat_map(|n| &n.host_ports);
    there.chain(kept).all(|taken| !needs.host_ports.iter().any(|port| taken.clashes(port)))
}

fn fits(needs: &PodRequirements, view: NodeView<'_>, own: Option<&PodKey>) -> Result<(), Reason> {
    let free = view.free(needs, own);
    let wanted = needs.requests;
    // A zero request fits even if the node has none of the resource left.
    let lacks = |wanted: i64, free: i64| wanted > 0 && wanted > free;
    let extended = needs.extended.iter();
    let lack = InsufficientResource {
        pods: wanted.pods > free.pods,
        cpu: lacks(wanted.cpu_millis, free.cpu_millis),
        memory: lacks(wanted.memory_bytes, free.memory_bytes),
        ephemeral: lacks(wanted.ephemeral_bytes, free.ephemeral_bytes),
        extended: extended
            .filter(|(name, amount)| lacks(**amount, view.free_extended(name, needs, own)))
            .map(|(name, _)| name.clone())
            .collect(),
    };
    if lack == InsufficientResource::default() { Ok(()) } else { Err(Reason::Resources(lack)) }
}

fn no_schedule(key: &str) -> Taint {
    Taint { key: key.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() }
}

fn tolerated(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|toleration| tolerates(toleration, taint))
}

/// The first `NoSchedule` or `NoExecute` taint that is not tolerated.
pub(crate) fn untolerated<'a>(
    tolerations: &[Toleration],
    taints: &'a [Taint],
) -> Option<&'a Taint> {
    taints
        .iter()
        .filter(|taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute"))
        .find(|taint| !tolerated(tolerations, taint))
}

/// Whether the node satisfies the pod's node selector and required node affinity.
pub(crate) fn matches_affinity(needs: &PodRequirements, node: &NodeInfo) -> bool {
    let selected =
        needs.node_selector.iter().all(|(key, value)| node.labels.get(key) == Some(value));
    selected && needs.required.as_ref().is_none_or(|selector| matches_selector(selector, node))
}

#[cfg(test)]
#[path = "filter_test.rs"]
mod tests;
