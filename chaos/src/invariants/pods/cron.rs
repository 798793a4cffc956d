//! CronJob checker: each scheduled time runs once, even under clock skew.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no burst of cron runs",
    description: "a CronJob that is due every minute runs at most once per minute, plus once per \
                  clock jump",
    check,
};

const MINUTE: u64 = 60_000_000_000;

fn check(evidence: &Evidence, findings: &mut Findings) {
    let Some(cron) = &evidence.cron else { return };
    let mut seen = BTreeSet::new();
    for time in &cron.scheduled {
        findings.expect(seen.insert(time), || format!("{time} ran twice"));
    }
    if cron.scheduled.is_empty() {
        return;
    }
    // The first and the last minute are pieces. A clock is turned twice: away, and back.
    let minutes = (cron.until - cron.from) / MINUTE + 2;
    let most = minutes + 2 * cron.turns;
    let runs = cron.scheduled.len() as u64;
    findings.expect(runs <= most, || {
        format!(
            "{runs} runs within {minutes} minutes, in which clocks were skewed {} times: {}",
            cron.turns,
            cron.scheduled.join(", ")
        )
    });
}

#[cfg(test)]
#[path = "cron_test.rs"]
mod tests;
