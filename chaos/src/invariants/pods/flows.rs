//! Service flow checker: TCP connections, UDP flows and DNS lookups from a pod are unaffected by
//! agent and master faults.

use std::collections::BTreeMap;

use crate::evidence::{Evidence, FlowHistory};
use crate::invariants::{Findings, Invariant};

/// With fewer responses on any flow while faults were active, the invariant is not checked.
const MIN_RESPONSES: u64 = 20;
/// A flow must get a response during a fault that lasts this long. Otherwise TCP's retransmissions
/// would hide an outage that ends with the fault.
const SILENCE_MS: u64 = 1_000;

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "service flows survive restarts",
    description: "no TCP connection, UDP flow or DNS lookup from a pod to a Service fails while \
                  agents and masters are killed, restarted or upgraded",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let FlowHistory { steps, failures } = &evidence.flows;
    for failure in failures {
        let step = steps.iter().rfind(|step| step.from <= failure.sent);
        let when = step.map_or_else(
            || "before the first fault".to_owned(),
            |step| format!("during or after: {}", step.faults),
        );
        findings.violation(format!("{} failed {when}; {}", failure.flow, failure.error));
    }
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for step in steps {
        let expects_responses = step.active_ms >= SILENCE_MS;
        findings.step(step.late_ms, |findings| {
            for (flow, responses) in &step.responses {
                *totals.entry(flow.as_str()).or_default() += responses;
                let failed = failures.iter().any(|failure| failure.flow == *flow);
                if expects_responses && *responses == 0 && !failed {
                    findings.violation(format!(
                        "{flow} got no response for {} ms during: {}",
                        step.active_ms, step.faults
                    ));
                }
            }
        });
    }
    if totals.values().all(|total| *total >= MIN_RESPONSES) {
        findings.checked = usize::try_from(totals.values().sum::<u64>()).unwrap_or(usize::MAX);
    }
}

#[cfg(test)]
#[path = "flows_test.rs"]
mod tests;
