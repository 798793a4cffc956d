//! Service availability checker: requests to a Service succeed during control-plane faults.

use super::{Findings, Promise};
use crate::evidence::Evidence;

pub(super) const PROMISE: Promise = Promise {
    name: "services serve without masters",
    promise: "no request to a Service fails during faults that affect only masters",
    judge,
};

fn judge(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    for window in &evidence.traffic {
        if !findings.judges(window.late_ms) {
            continue;
        }
        findings.checked += usize::try_from(window.sent).unwrap_or(usize::MAX);
        if window.failed > 0 {
            findings.violation(format!(
                "{} of {} requests failed during: {}; {}",
                window.failed,
                window.sent,
                window.faults,
                window.messages.join("; ")
            ));
        }
    }
    findings
}

#[cfg(test)]
#[path = "traffic_test.rs"]
mod tests;
