//! Container stability checker: no container is stopped, restarted or replaced because a master
//! failed, an agent restarted or Docker hung.

use std::collections::BTreeMap;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no container notices a master's death",
    description: "containers of unchanged pods keep their ids and start times, and get no \
                  replacement, during master faults, and during agent and Docker faults that leave \
                  containers running",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for window in &evidence.steady {
        findings.step(window.late_ms, |findings| {
            // A node that is wrongly taken for unreachable keeps its containers until these are ready.
            for pod in &window.replacements {
                findings.violation(format!(
                    "the replacement {pod} was created during: {}",
                    window.faults
                ));
            }
            let after: BTreeMap<&str, _> =
                window.after.iter().map(|container| (container.id.as_str(), container)).collect();
            // One that has ended is waiting to be removed.
            for before in window.before.iter().filter(|container| container.running) {
                let problem = match after.get(before.id.as_str()) {
                    None => Some("is gone"),
                    Some(now) if !now.running => Some("has stopped"),
                    Some(now) if now.started_at != before.started_at => Some("was restarted"),
                    Some(_) => None,
                };
                findings.expect(problem.is_none(), || {
                    format!(
                        "{}/{} on {} {} during: {}",
                        before.pod,
                        before.name,
                        before.node,
                        problem.unwrap_or_default(),
                        window.faults
                    )
                });
            }
        });
    }
}

#[cfg(test)]
#[path = "restarts_test.rs"]
mod tests;
