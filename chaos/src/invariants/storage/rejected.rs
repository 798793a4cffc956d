//! Rejected-write checker: a write that the server definitely rejected has no effect.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "a refused write has no effect",
    description: "the value of a definitely rejected write is never seen by a reader or a watcher",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let kept = evidence.writes.kept.iter().flatten();
    let kept = kept.map(|(key, (value, _))| (key.as_str(), *value));
    let watched = evidence
        .watches
        .iter()
        .flat_map(|log| log.changes().filter_map(|(_, key, value)| Some((key, value?))));
    let seen: BTreeSet<(&str, u64)> = kept.chain(watched).collect();
    for write in &evidence.writes.refused {
        // A refused deletion leaves nothing to look for.
        let Some(value) = write.value else { continue };
        findings.expect(!seen.contains(&(write.key.as_str(), value)), || {
            format!("{}: the write of {value} was rejected, but its value was observed", write.key)
        });
    }
}

#[cfg(test)]
#[path = "rejected_test.rs"]
mod tests;
