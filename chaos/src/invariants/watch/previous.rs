//! Watch `prev_kv` checker: an event's previous value is the value of the key's preceding event.

use std::collections::BTreeMap;

use crate::evidence::{Evidence, WatchItem};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "watch: previous values",
    description: "an event's previous value is the value of the key's preceding event; it may be \
                  missing only at a compaction revision",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        let mut values: BTreeMap<&str, Option<u64>> = BTreeMap::new();
        for item in &log.items {
            let WatchItem::Change { revision, key, value, previous } = item else { continue };
            let before = values.insert(key, *value);
            // Before the first event of a key the watch does not know what it held.
            let (Some(previous), Some(before)) = (previous, before) else { continue };
            let compacted = || evidence.compactions.iter().any(|to| to.revision == *revision);
            findings.expect(*previous == before || previous.is_none() && compacted(), || {
                format!(
                    "{}: {key} at revision {revision} reported the previous value {previous:?}; \
                     expected {before:?}",
                    log.name
                )
            });
        }
    }
}
