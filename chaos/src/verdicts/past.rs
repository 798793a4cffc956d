//! A revision reads the same for as long as it can be read, and compaction ends just that.

use std::collections::BTreeMap;

use super::{Findings, Promise};
use crate::evidence::Evidence;

pub(super) const STAYS: Promise = Promise {
    name: "the past stays",
    promise: "every read of one revision finds the same keys, at any master, whatever was \
              compacted before it",
    judge: stays,
};

pub(super) const COMPACTION: Promise = Promise {
    name: "compaction is exact",
    promise: "a revision is refused as compacted only when a later one was to be compacted, and \
              always once that is acknowledged",
    judge: exact,
};

fn stays(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
    let mut first = BTreeMap::new();
    for reading in &evidence.readings {
        let Some(digest) = reading.digest else { continue };
        let Some(before) = first.get(&reading.revision) else {
            first.insert(reading.revision, digest);
            continue;
        };
        findings.expect(*before == digest, || {
            let (revision, at) = (reading.revision, reading.answered / 1_000_000);
            format!("revision {revision} had other keys at {at} ms than when it was read first")
        });
    }
    findings
}

fn exact(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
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
                format!("revision {revision} was refused at {at} ms, and nobody had compacted it")
            });
        }
    }
    findings
}

#[cfg(test)]
#[path = "past_test.rs"]
mod tests;
