//! Write checkers: an acknowledged write is durable, and a rejected one has no effect.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::{Evidence, Write};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const ACKNOWLEDGED: Invariant = Invariant {
    name: "no lost acknowledged write",
    description: "after all faults, each key holds its last acknowledged write at the \
                  acknowledged revision, or a later write",
    check: acknowledged,
};

fn acknowledged(evidence: &Evidence, findings: &mut Findings) {
    let writes = &evidence.writes;
    let Some(kept) = &writes.kept else { return };
    let open: BTreeSet<(&str, Option<u64>)> =
        writes.unknown.iter().map(|write| (write.key.as_str(), write.value)).collect();
    let mut newest: BTreeMap<&str, &Write> = BTreeMap::new();
    for write in &writes.acknowledged {
        let entry = newest.entry(&write.key).or_insert(write);
        if write.revision > entry.revision {
            *entry = write;
        }
    }
    for (key, write) in newest {
        findings.count_check();
        match (kept.get(key), write.value) {
            (None, None) => {}
            // A deletion whose answer was lost.
            (None, Some(_)) if open.contains(&(key, None)) => {}
            (None, Some(value)) => findings.violation(format!(
                "{key}: value {value} was acknowledged at revision {} but is missing",
                write.revision
            )),
            (Some((value, revision)), acknowledged) => {
                let same = acknowledged == Some(*value) && *revision == write.revision;
                let later = *revision > write.revision && open.contains(&(key, Some(*value)));
                if !same && !later {
                    findings.violation(format!(
                        "{key}: {acknowledged:?} was acknowledged at revision {}, but the store \
                         has {value} at revision {revision}",
                        write.revision
                    ));
                }
            }
        }
    }
}

pub(in crate::invariants) const REJECTED: Invariant = Invariant {
    name: "a refused write has no effect",
    description: "the value of a definitely rejected write is never seen by a reader or a watcher",
    check: rejected,
};

fn rejected(evidence: &Evidence, findings: &mut Findings) {
    let kept = evidence.writes.kept.iter().flatten();
    let kept = kept.map(|(key, (value, _))| (key.as_str(), *value));
    let watched = evidence
        .watches
        .iter()
        .flat_map(|log| log.changes().filter_map(|(_, key, value)| Some((key, value?))));
    let seen: BTreeSet<(&str, u64)> = kept.chain(watched).collect();
    for write in &evidence.writes.refused {
        // A refused deletion leaves nothing to look for.
        let Some(value) = write.value else { continue };
        findings.expect(!seen.contains(&(write.key.as_str(), value)), || {
            format!("{}: the write of {value} was rejected, but its value was observed", write.key)
        });
    }
}

#[cfg(test)]
#[path = "writes_test.rs"]
mod tests;
