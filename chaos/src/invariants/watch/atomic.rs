//! Watch atomicity checker: the events of one revision are delivered together.

use std::collections::BTreeMap;

use crate::evidence::{Evidence, WatchItem};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "watch: atomic",
    description: "the events of one revision are delivered together, with no other event or \
                  bookmark between them",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        // Revision to the number of the group of neighbours it was seen in.
        let mut groups: BTreeMap<u64, usize> = BTreeMap::new();
        let mut group = 0;
        let mut last = None;
        for item in &log.items {
            let WatchItem::Change { revision, key, .. } = item else {
                // Between a break and the rest of a revision nothing was promised to be seen.
                if matches!(item, WatchItem::Bookmark(_)) {
                    last = None;
                }
                continue;
            };
            if last != Some(*revision) {
                group += 1;
                last = Some(*revision);
            }
            let first = *groups.entry(*revision).or_insert(group);
            findings.expect(first == group, || {
                format!(
                    "{}: {key} was delivered separately from the rest of revision {revision}",
                    log.name
                )
            });
        }
    }
}
