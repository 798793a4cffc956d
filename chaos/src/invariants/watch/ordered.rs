//! Watch order checker: events are delivered in revision order.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "watch: ordered",
    description: "events are delivered in revision order",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        let mut last = log.from;
        for (revision, key, _) in log.changes() {
            findings.expect(revision >= last && revision > log.from, || {
                format!(
                    "{}: {key} at revision {revision} was delivered after revision {last}",
                    log.name
                )
            });
            last = last.max(revision);
        }
    }
}
