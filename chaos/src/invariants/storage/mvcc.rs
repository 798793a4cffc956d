//! MVCC history checkers: reads at one revision always return the same data, and compaction removes
//! exactly the revisions before the compacted one.

use std::collections::BTreeMap;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const STABLE_READS: Invariant = Invariant {
    name: "the past stays",
    description: "all reads at one revision return the same keys, on every master and regardless \
                  of compaction of older revisions",
    check: stays,
};

pub(in crate::invariants) const COMPACTION: Invariant = Invariant {
    name: "compaction is exact",
    description: "a read fails as compacted only if a compaction past its revision was requested, \
                  and always once that compaction is acknowledged",
    check: exact,
};

fn stays(evidence: &Evidence, findings: &mut Findings) {
    let mut first = BTreeMap::new();
    for reading in &evidence.readings {
        let Some(digest) = reading.digest else { continue };
        let Some(before) = first.get(&reading.revision) else {
            first.insert(reading.revision, digest);
            continue;
        };
        findings.expect(*before == digest, || {
            let (revision, at) = (reading.revision, reading.answered / 1_000_000);
            format!("revision {revision} returned different keys at {at} ms than on its first read")
        });
    }
}

fn exact(evidence: &Evidence, findings: &mut Findings) {
    for reading in &evidence.readings {
        let (revision, at) = (reading.revision, reading.answered / 1_000_000);
        let mut later = evidence.compactions.iter().filter(|later| later.revision > revision);
        if reading.digest.is_some() {
            let done = later.any(|later| later.acknowledged.is_some_and(|at| at < reading.sent));
            findings.expect(!done, || {
                format!("revision {revision} was read at {at} ms, after it had been compacted")
            });
        } else {
            findings.expect(later.any(|later| later.sent < reading.answered), || {
                format!(
                    "revision {revision} was reported as compacted at {at} ms, but no such \
                     compaction was requested"
                )
            });
        }
    }
}

#[cfg(test)]
#[path = "mvcc_test.rs"]
mod tests;
