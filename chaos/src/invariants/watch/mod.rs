//! Watch checkers. They follow etcd's watch guarantees (ordered, unique, reliable, atomic,
//! resumable, bookmarkable), and also check previous values.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::{Evidence, WatchItem};
use crate::invariants::{Findings, Invariant};

pub(super) const ORDERED: Invariant = Invariant {
    name: "watch: ordered",
    description: "events are delivered in revision order",
    check: ordered,
};

fn ordered(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        let mut last = log.from;
        for (revision, key, _) in log.changes() {
            findings.expect(revision >= last && revision > log.from, || {
                format!(
                    "{}: {key} at revision {revision} was delivered after revision {last}",
                    log.name
                )
            });
            last = last.max(revision);
        }
    }
}

pub(super) const UNIQUE: Invariant = Invariant {
    name: "watch: unique",
    description: "no event is delivered twice on one watch",
    check: unique,
};

fn unique(evidence: &Evidence, findings: &mut Findings) {
    for log in &evidence.watches {
        let mut seen = BTreeSet::new();
        for (revision, key, _) in log.changes() {
            findings.expect(seen.insert((revision, key)), || {
                format!("{}: {key} at revision {revision} was delivered twice", log.name)
            });
        }
    }
}

pub(super) const RELIABLE: Invariant = Invariant {
    name: "watch: reliable",
    description: "every acknowledged write is delivered with its value to every watch on its key, \
                  and no two watches contradict each other",
    check: reliable,
};

fn reliable(evidence: &Evidence, findings: &mut Findings) {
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

pub(super) const ATOMIC: Invariant = Invariant {
    name: "watch: atomic",
    description: "the events of one revision are delivered together, with no other event or \
                  bookmark between them",
    check: atomic,
};

fn atomic(evidence: &Evidence, findings: &mut Findings) {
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

pub(super) const RESUMABLE: Invariant = Invariant {
    name: "watch: resumable",
    description: "a resumed watch delivers nothing older than the revision it was resumed from",
    check: resumable,
};

fn resumable(evidence: &Evidence, findings: &mut Findings) {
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

pub(super) const BOOKMARKS: Invariant = Invariant {
    name: "watch: bookmarks",
    description: "no event at or below a bookmark's revision is delivered after the bookmark",
    check: bookmarks,
};

fn bookmarks(evidence: &Evidence, findings: &mut Findings) {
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

pub(super) const PREVIOUS: Invariant = Invariant {
    name: "watch: previous values",
    description: "an event's previous value is the value of the key's preceding event; it may be \
                  missing only at a compaction revision",
    check: previous,
};

fn previous(evidence: &Evidence, findings: &mut Findings) {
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

#[cfg(test)]
#[path = "watch_test.rs"]
mod tests;
