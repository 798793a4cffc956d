//! Leader stability checker: no election happens while the leader is running and reaches a quorum.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no election without cause",
    description: "a running leader that reaches a quorum keeps its leadership despite load, clock \
                  skew, node faults or the loss of one follower",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for step in &evidence.quiet {
        findings.step(step.late_ms, |findings| {
            findings.expect(step.before == step.after, || {
                let (before, after) = (step.before, step.after);
                format!("the term went from {before} to {after} after: {}", step.faults)
            });
        });
    }
}

#[cfg(test)]
#[path = "elections_test.rs"]
mod tests;
