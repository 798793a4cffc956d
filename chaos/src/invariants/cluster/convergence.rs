//! Convergence checker: once all faults are healed, the cluster reaches its desired state within a
//! time limit.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "bounded convergence",
    description: "once all faults are healed, the cluster reaches its desired state within a time \
                  limit",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for goal in &evidence.convergence {
        let in_time = goal.took_ms.is_some_and(|took| took <= goal.limit_ms);
        findings.expect(in_time, || {
            let took = goal.took_ms.map_or("never".to_owned(), |took| format!("{took} ms"));
            format!("{}: {took}, limit {} ms; {}", goal.what, goal.limit_ms, goal.missing)
        });
    }
}

#[cfg(test)]
#[path = "convergence_test.rs"]
mod tests;
