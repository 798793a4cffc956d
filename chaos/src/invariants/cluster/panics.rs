//! Panic checker: no master or agent logs a panic.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "nothing panics",
    description: "no task of a master or agent panics, even if the process survives it",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.panics {
        findings.count_check();
        for message in &log.messages {
            findings.violation(format!("{}: {message}", log.process));
        }
    }
}

#[cfg(test)]
#[path = "panics_test.rs"]
mod tests;
