//! Process checkers: no master or agent exits unexpectedly or panics.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const EXITS: Invariant = Invariant {
    name: "no process ends by itself",
    description: "masters and agents exit only when they are killed, asked to shut down, or their \
                  disk fails",
    check: exits,
};

fn exits(evidence: &Evidence, findings: &mut Findings) {
    for step in &evidence.ends {
        findings.expect(step.ended.is_empty(), || {
            format!("{} exited unexpectedly after: {}", step.ended.join(", "), step.faults)
        });
    }
}

pub(in crate::invariants) const PANICS: Invariant = Invariant {
    name: "nothing panics",
    description: "no task of a master or agent panics, even if the process survives it",
    check: panics,
};

fn panics(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.panics {
        findings.count_check();
        for message in &log.messages {
            findings.violation(format!("{}: {message}", log.process));
        }
    }
}

#[cfg(test)]
#[path = "processes_test.rs"]
mod tests;
