//! StatefulSet checker: two pods with the same name never run at the same time.

use std::collections::BTreeMap;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "unique stateful identity",
    description: "two pods of a StatefulSet never run under the same name at the same time",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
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

#[cfg(test)]
#[path = "identity_test.rs"]
mod tests;
