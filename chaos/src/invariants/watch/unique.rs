//! Watch uniqueness checker: no event is delivered twice.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "watch: unique",
    description: "no event is delivered twice on one watch",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        let mut seen = BTreeSet::new();
        for (revision, key, _) in log.changes() {
            findings.expect(seen.insert((revision, key)), || {
                format!("{}: {key} at revision {revision} was delivered twice", log.name)
            });
        }
    }
}
