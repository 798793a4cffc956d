//! Monotonicity checker: a master's term and applied revision never decrease.

use std::collections::BTreeMap;

use crate::evidence::{DiskSwap, Evidence, MasterObservation};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "nothing goes back",
    description: "a master's term never decreases, even across restarts, and its applied revision \
                  never decreases while it runs",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let mut last: BTreeMap<&str, &MasterObservation> = BTreeMap::new();
    for now in &evidence.masters {
        let Some(before) = last.insert(&now.master, now) else { continue };
        let overlaps = |swap: &DiskSwap| {
            swap.master == now.master && swap.from <= now.at && before.at <= swap.until
        };
        let same_life = now.pid == before.pid && !evidence.repairs.iter().any(overlaps);
        let swapped = evidence.disk_swaps.iter().any(overlaps);
        findings.expect(now.term >= before.term || (swapped && !same_life), || {
            format!("{}: term decreased from {} to {}", now.master, before.term, now.term)
        });
        findings.expect(!same_life || now.revision >= before.revision, || {
            format!(
                "{}: revision decreased from {} to {}",
                now.master, before.revision, now.revision
            )
        });
    }
}

#[cfg(test)]
#[path = "monotonic_test.rs"]
mod tests;
