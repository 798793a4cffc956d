//! Crash checker: no master or agent exits unexpectedly.

use super::{Findings, Promise};
use crate::evidence::Evidence;

pub(super) const PROMISE: Promise = Promise {
    name: "no process ends by itself",
    promise: "masters and agents exit only when they are killed, asked to shut down, or their \
              disk fails",
    judge,
};

fn judge(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    for step in &evidence.ends {
        findings.expect(step.ended.is_empty(), || {
            format!("{} exited unexpectedly after: {}", step.ended.join(", "), step.faults)
        });
    }
    findings
}

#[cfg(test)]
#[path = "ends_test.rs"]
mod tests;
