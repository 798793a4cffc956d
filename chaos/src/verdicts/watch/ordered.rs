//! Watch order checker: events are delivered in revision order.

use super::super::{Findings, Promise};
use crate::evidence::Evidence;

pub(in crate::verdicts) const PROMISE: Promise =
    Promise { name: "watch: ordered", promise: "events are delivered in revision order", judge };

fn judge(evidence: &Evidence) -> Findings {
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
