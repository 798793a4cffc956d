//! Panic checker: no master or agent logs a panic.

use super::{Findings, Promise};
use crate::evidence::Evidence;

pub(super) const PROMISE: Promise = Promise {
    name: "nothing panics",
    promise: "no task of a master or agent panics, even if the process survives it",
    judge,
};

fn judge(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    for log in &evidence.panics {
        findings.look();
        for message in &log.messages {
            findings.violation(format!("{}: {message}", log.process));
        }
    }
    findings
}

#[cfg(test)]
#[path = "panics_test.rs"]
mod tests;
