//! Volume filters: decide whether a node can use a pod's volumes, or have them provisioned.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::TopologySelectorTerm;

use super::NodeView;
use crate::reason::Reason;
use crate::snapshot::{ClaimKey, NodeInfo, VolumeRule, assign, matches_selector};

/// Checks that the pod's volumes can be used on the node.
pub(crate) fn check_volumes(rules: &[VolumeRule], view: NodeView<'_>) -> Result<(), Reason> {
    let node = view.node();
    let require = |passes: bool, reason: Reason| if passes { Ok(()) } else { Err(reason) };
    rules.iter().try_for_each(|rule| match rule {
        VolumeRule::Node(name) => require(**name == *node.name, Reason::VolumeAffinity),
        VolumeRule::Affinity(selector) => {
            require(matches_selector(selector, node), Reason::VolumeAffinity)
        }
        VolumeRule::Volumes(claims) => require(assign(claims, node).is_some(), Reason::NoVolume),
        VolumeRule::Driver(driver, claims) => check_driver(driver, claims, view),
        VolumeRule::Topology(terms) => {
            require(terms.iter().any(|term| in_topology(term, node)), Reason::VolumeTopology)
        }
        VolumeRule::Capacity(topologies) => {
            require(topologies.iter().any(|one| one.matches(&node.labels)), Reason::NoStorage)
        }
        VolumeRule::Rejected(nodes) => {
            require(!nodes.contains(&*node.name), Reason::ProvisionerRejected)
        }
    })
}

fn in_topology(term: &TopologySelectorTerm, node: &NodeInfo) -> bool {
    let mut expressions = term.match_label_expressions.iter().flatten();
    expressions.all(|one| node.labels.get(&one.key).is_some_and(|value| one.values.contains(value)))
}

fn check_driver(driver: &str, claims: &[ClaimKey], view: NodeView<'_>) -> Result<(), Reason> {
    let (node, index) = (view.node(), &view.snapshot.claims);
    let limit = index.csi.limit(&node.name, driver);
    let limit = limit.ok_or_else(|| Reason::NoDriver(driver.to_owned()))?;
    if limit == usize::MAX || claims.is_empty() {
        return Ok(());
    }
    let staying = node.pods.iter().filter(|id| !view.without.contains(id));
    let others = staying.filter_map(|id| view.snapshot.pod(*id)).map(|pod| pod.class.needs());
    let used: HashSet<ClaimKey> =
        others.flat_map(|needs| index.claims_of_driver(needs, driver)).collect();
    let added = claims.iter().filter(|claim| !used.contains(*claim)).count();
    if added == 0 || used.len() + added <= limit { Ok(()) } else { Err(Reason::VolumeLimit) }
}
