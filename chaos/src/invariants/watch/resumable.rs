//! Watch resume checker: an interrupted watch continues after the revision that it was resumed
//! from.

use crate::evidence::{Evidence, WatchItem};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "watch: resumable",
    description: "a resumed watch delivers nothing older than the revision it was resumed from",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        let mut resumed = None;
        for item in &log.items {
            match item {
                WatchItem::Resumed(after) => resumed = Some(*after),
                WatchItem::Change { revision, key, .. } => {
                    let Some(after) = resumed else { continue };
                    findings.expect(*revision > after, || {
                        format!(
                            "{}: resumed after revision {after}, but received {key} at revision \
                             {revision}",
                            log.name
                        )
                    });
                }
                WatchItem::Bookmark(revision) => {
                    let Some(after) = resumed else { continue };
                    findings.expect(*revision >= after, || {
                        format!(
                            "{}: resumed after revision {after}, but received a bookmark at \
                             revision {revision}",
                            log.name
                        )
                    });
                }
            }
        }
    }
}
