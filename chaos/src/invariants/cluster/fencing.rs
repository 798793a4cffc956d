//! Fencing checker: writes of a deposed leader's scheduler and controllers have no effect.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "deposed leaders decide nothing",
    description: "a write that the scheduler or a controller issued in one term has no effect in \
                  a later term",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    // Only decisions that came too late prove anything; the others may well have an effect.
    for write in evidence.fenced.iter().filter(|write| write.decided_in < write.committed_in) {
        findings.expect(!write.effective, || {
            format!(
                "{}: log entry {} of term {} held a write issued in term {}, and it took effect",
                write.master, write.index, write.committed_in, write.decided_in
            )
        });
    }
}

#[cfg(test)]
#[path = "fencing_test.rs"]
mod tests;
