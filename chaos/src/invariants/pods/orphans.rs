//! Orphan checker: after convergence, every container belongs to an existing pod.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no orphan containers",
    description: "after convergence, every container belongs to an existing pod",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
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
#[path = "orphans_test.rs"]
mod tests;
