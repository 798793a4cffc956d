//! Findings about planned maintenance: the PodDisruptionBudgets that would block a drain.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use quorate_objects::{kinds, pod};
use quorate_registry::TrialEvictions;
use quorate_scheduler::snapshot::PodKey;

use super::finding::{Finding, FindingKind};
use super::replacement::{place, pods_on, successor};
use super::{Forecaster, Loss};

/// Drains the machines on a copy of the cluster. A budget recovers from an eviction if the pod's
/// replacement finds a node.
pub(super) fn findings(cluster: &Forecaster, loss: &Loss<'_>) -> Vec<Finding> {
    let (context, cache) = (&cluster.context, cluster.context.registry().cache());
    let mut pods: Vec<_> = loss.machines.iter().flat_map(|name| pods_on(context, name)).collect();
    pods.retain(|(_, it)| {
        pod::controller_of(&it.metadata).is_none_or(|owner| owner.kind != kinds::DAEMON_SET.kind)
    });
    let has_budgets =
        |namespace| !cache.list(&kinds::POD_DISRUPTION_BUDGET, Some(namespace)).is_empty();
    if !pods.iter().any(|(object, _)| has_budgets(object.namespace())) {
        return Vec::new();
    }
    let mut snapshot = cluster.snapshot.clone();
    for node in loss.machines.iter().filter_map(|name| cluster.nodes.get(name)) {
        let mut cordoned = Node::clone(node);
        cordoned.spec.get_or_insert_default().unschedulable = Some(true);
        snapshot.set_node(&cordoned);
    }
    let mut evictions = TrialEvictions::default();
    let mut blocked = BTreeMap::new();
    for (object, typed) in &pods {
        let replace = || {
            snapshot.remove_pod(&PodKey::of(typed));
            pod::controller_of(&typed.metadata).is_some()
                && place(cluster, &mut snapshot, &successor(typed)).is_ok()
        };
        if let Err((budget, why)) = evictions.evict(cache, typed, replace) {
            let name = format!("{}/poddisruptionbudget/{budget}", object.namespace());
            let message = format!("blocks a drain at the pod {}: {why}", object.name());
            blocked.entry(name).or_insert(message);
        }
    }
    let remedy = "run more replicas, with room for them on other nodes, or relax the budget";
    let finding = |(name, message)| Finding::new(FindingKind::Budget, name, message, remedy);
    blocked.into_iter().map(finding).collect()
}
