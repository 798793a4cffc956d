//! Durability checker: every acknowledged write is present at the end, unless a later write
//! replaced it.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::{Evidence, Write};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no lost acknowledged write",
    description: "after all faults, each key holds its last acknowledged write at the \
                  acknowledged revision, or a later write",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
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

#[cfg(test)]
#[path = "acknowledged_test.rs"]
mod tests;
