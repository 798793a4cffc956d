//! Placement checkers: where pods and their containers run, and what they request of a node.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::{Evidence, Resources};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const ONE_NODE: Invariant = Invariant {
    name: "no pod on two nodes",
    description: "a pod is only ever bound to one node, and its containers run only there",
    check: one_node,
};

fn one_node(evidence: &Evidence, findings: &mut Findings) {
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

pub(in crate::invariants) const OVERCOMMIT: Invariant = Invariant {
    name: "no node overcommitted",
    description: "at no revision do the pods bound to a node request more than its allocatable \
                  resources",
    check: overcommit,
};

fn overcommit(evidence: &Evidence, findings: &mut Findings) {
    let mut bound: BTreeMap<&str, (&str, Resources)> = BTreeMap::new();
    let mut used: BTreeMap<&str, Resources> = BTreeMap::new();
    for pod in &evidence.pods {
        if let Some((node, requests)) = bound.remove(pod.uid.as_str()) {
            let used = used.entry(node).or_default();
            used.cpu_milli -= requests.cpu_milli;
            used.memory -= requests.memory;
            used.pods -= 1;
        }
        let Some(node) = pod.node.as_deref().filter(|_| !pod.gone && !pod.finished) else {
            continue;
        };
        bound.insert(&pod.uid, (node, pod.requests));
        let used = used.entry(node).or_default();
        used.cpu_milli += pod.requests.cpu_milli;
        used.memory += pod.requests.memory;
        used.pods += 1;
        let Some(offered) = evidence.nodes.get(node) else { continue };
        let fits = used.cpu_milli <= offered.cpu_milli
            && used.memory <= offered.memory
            && used.pods <= offered.pods;
        findings.expect(fits, || {
            format!(
                "{node} at revision {} with {}: {used:?} of {offered:?}",
                pod.revision, pod.name
            )
        });
    }
}

pub(in crate::invariants) const IDENTITY: Invariant = Invariant {
    name: "unique stateful identity",
    description: "two pods of a StatefulSet never run under the same name at the same time",
    check: identity,
};

fn identity(evidence: &Evidence, findings: &mut Findings) {
    for sample in &evidence.containers {
        let mut running: BTreeMap<&str, (&str, &str)> = BTreeMap::new();
        for container in &sample.containers {
            if !container.running || !container.stateful {
                continue;
            }
            let this = (container.pod_uid.as_str(), container.node.as_str());
            let first = *running.entry(&container.pod).or_insert(this);
            findings.expect(first.0 == this.0, || {
                format!("{}: {first:?} and {this:?} ran at the same time", container.pod)
            });
        }
    }
}

pub(in crate::invariants) const ORPHANS: Invariant = Invariant {
    name: "no orphan containers",
    description: "after convergence, every container belongs to an existing pod",
    check: orphans,
};

fn orphans(evidence: &Evidence, findings: &mut Findings) {
    let Some(pods) = &evidence.final_pods else { return };
    let pods: BTreeSet<&str> = pods.iter().map(String::as_str).collect();
    for container in &evidence.final_containers {
        findings.expect(pods.contains(container.pod_uid.as_str()), || {
            format!(
                "container {} on {} belongs to pod {} ({}), which does not exist",
                container.id, container.node, container.pod, container.pod_uid
            )
        });
    }
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
