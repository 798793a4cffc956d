//! Watch order checker: events are delivered in revision order.

use super::super::{Findings, Invariant};
use crate::evidence::Evidence;

pub(in crate::verdicts) const INVARIANT: Invariant = Invariant {
    name: "watch: ordered",
    description: "events are delivered in revision order",
    check,
};

fn check(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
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
    findings
}
