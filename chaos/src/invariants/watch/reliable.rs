//! Watch reliability checker: no event is missed, and all watchers see the same events.

use std::collections::BTreeMap;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "watch: reliable",
    description: "every acknowledged write is delivered with its value to every watch on its key, \
                  and no two watches contradict each other",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let mut truth: BTreeMap<(u64, &str), Option<u64>> = BTreeMap::new();
    for write in &evidence.writes.acknowledged {
        truth.insert((write.revision, write.key.as_str()), write.value);
    }
    // What one watcher saw happened, also when the writer never got its answer.
    for log in &evidence.watches {
        for (revision, key, value) in log.changes() {
            let known = *truth.entry((revision, key)).or_insert(value);
            findings.expect(known == value, || {
                format!(
                    "{}: {key} became {value:?} at revision {revision}, but another client saw \
                     {known:?}",
                    log.name
                )
            });
        }
    }
    for log in &evidence.watches {
        let seen: BTreeMap<(u64, &str), Option<u64>> =
            log.changes().map(|(revision, key, value)| ((revision, key), value)).collect();
        let complete = log.complete();
        for ((revision, key), value) in truth.range((log.from + 1, "")..) {
            if *revision > complete {
                break;
            }
            if !key.starts_with(&log.prefix) {
                continue;
            }
            findings.expect(seen.contains_key(&(*revision, *key)), || {
                format!(
                    "{}: {key} became {value:?} at revision {revision}, but the watch reached \
                     revision {complete} without that event",
                    log.name
                )
            });
        }
    }
}
