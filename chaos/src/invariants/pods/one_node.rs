//! Pod placement checker: no pod is bound to, or runs on, two nodes.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no pod on two nodes",
    description: "a pod is only ever bound to one node, and its containers run only there",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let mut nodes: BTreeMap<&str, (BTreeSet<&str>, &str)> = BTreeMap::new();
    for pod in &evidence.pods {
        if let Some(node) = &pod.node {
            nodes.entry(&pod.uid).or_insert_with(|| (BTreeSet::new(), &pod.name)).0.insert(node);
        }
    }
    for sample in &evidence.containers {
        for container in sample.containers.iter().filter(|container| container.running) {
            let name = container.pod.as_str();
            let entry = nodes.entry(&container.pod_uid).or_insert((BTreeSet::new(), name));
            entry.0.insert(&container.node);
        }
    }
    for (uid, (nodes, name)) in nodes {
        findings.expect(nodes.len() == 1, || format!("{name} ({uid}) was on {nodes:?}"));
    }
}

#[cfg(test)]
#[path = "one_node_test.rs"]
mod tests;
