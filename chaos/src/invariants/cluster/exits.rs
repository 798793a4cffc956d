//! Crash checker: no master or agent exits unexpectedly.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no process ends by itself",
    description: "masters and agents exit only when they are killed, asked to shut down, or their \
                  disk fails",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for step in &evidence.ends {
        findings.expect(step.ended.is_empty(), || {
            format!("{} exited unexpectedly after: {}", step.ended.join(", "), step.faults)
        });
    }
}

#[cfg(test)]
#[path = "exits_test.rs"]
mod tests;
