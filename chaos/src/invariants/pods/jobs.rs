//! Job checker: a completed Job has exactly the requested number of completions.

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "jobs are done as often as asked",
    description: "a completed Job has counted exactly its requested completions, and no \
                  additional pods succeeded",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for job in &evidence.jobs {
        findings.expect(job.counted == job.wanted && job.succeeded <= job.wanted, || {
            format!(
                "{}: {} completions requested, {} counted, {} pods have succeeded",
                job.name, job.wanted, job.counted, job.succeeded
            )
        });
    }
}

#[cfg(test)]
#[path = "jobs_test.rs"]
mod tests;
