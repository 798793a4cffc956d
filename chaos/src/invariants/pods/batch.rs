//! Job and CronJob checkers: each runs exactly as often as it should, even under clock skew.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const JOBS: Invariant = Invariant {
    name: "jobs are done as often as asked",
    description: "a completed Job has counted exactly its requested completions, and no \
                  additional pods succeeded",
    check: jobs,
};

fn jobs(evidence: &Evidence, findings: &mut Findings) {
    for job in &evidence.jobs {
        findings.expect(job.counted == job.wanted && job.succeeded <= job.wanted, || {
            format!(
                "{}: {} completions requested, {} counted, {} pods have succeeded",
                job.name, job.wanted, job.counted, job.succeeded
            )
        });
    }
}

pub(in crate::invariants) const CRON: Invariant = Invariant {
    name: "no burst of cron runs",
    description: "a CronJob that is due every minute runs at most once per minute, plus once per \
                  clock jump",
    check: cron,
};

const MINUTE: u64 = 60_000_000_000;

fn cron(evidence: &Evidence, findings: &mut Findings) {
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
#[path = "batch_test.rs"]
mod tests;
