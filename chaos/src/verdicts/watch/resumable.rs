//! Watch resume checker: an interrupted watch continues after the revision that it was resumed
//! from.

use super::super::{Findings, Promise};
use crate::evidence::{Evidence, WatchItem};

pub(in crate::verdicts) const PROMISE: Promise = Promise {
    name: "watch: resumable",
    promise: "a resumed watch delivers nothing older than the revision it was resumed from",
    judge,
};

fn judge(evidence: &Evidence) -> Findings {
    let mut findings = Findings::default();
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
    findings
}
