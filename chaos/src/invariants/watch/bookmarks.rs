//! Watch bookmark checker: a bookmark never overtakes an event that it covers.

use crate::evidence::{Evidence, WatchItem};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "watch: bookmarks",
    description: "no event at or below a bookmark's revision is delivered after the bookmark",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        let mut complete = 0;
        for item in &log.items {
            match item {
                WatchItem::Bookmark(revision) => {
                    findings.count_check();
                    complete = complete.max(*revision);
                }
                WatchItem::Change { revision, key, .. } if *revision <= complete => {
                    findings.violation(format!(
                        "{}: {key} at revision {revision} was delivered after the bookmark at \
                         revision {complete}",
                        log.name
                    ));
                }
                _ => {}
            }
        }
    }
}
