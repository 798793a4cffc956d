//! A master becomes a member before it starts and catches up. That time is no outage.

use std::collections::BTreeMap;

use quorate_health::control_plane::codes::{MASTER_DOWN, MASTER_NOT_SERVING};
use quorate_health::{Finding, Severity, Verdict};

const GRACE_SECONDS: i64 = 30;

/// When this leader first saw each learner.
#[derive(Default)]
pub(crate) struct Joins(BTreeMap<String, i64>);

impl Joins {
    /// The findings to record. A new learner's absence is `Info`, which opens and ends no entry.
    pub fn excuse(&mut self, verdict: &Verdict, now: i64) -> Vec<Finding> {
        let learners = verdict.masters.iter().filter(|master| master.learner);
        self.0 = learners
            .map(|it| (it.name.clone(), self.0.get(&it.name).copied().unwrap_or(now)))
            .collect();
        let mut findings = verdict.findings.clone();
        for finding in &mut findings {
            let since = self.0.get(&finding.subject.name);
            let is_new = since.is_some_and(|since| (now - since).abs() < GRACE_SECONDS);
            if is_new && (finding.is(&MASTER_DOWN) || finding.is(&MASTER_NOT_SERVING)) {
                finding.severity = Severity::Info;
            }
        }
        findings
    }
}
