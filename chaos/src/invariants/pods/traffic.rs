//! Service availability checker: requests to a Service succeed during control-plane faults.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "services serve without masters",
    description: "no request to a Service fails during faults that affect only masters",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for window in &evidence.traffic {
        findings.step(window.late_ms, |findings| {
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
        });
    }
}

#[cfg(test)]
#[path = "traffic_test.rs"]
mod tests;
