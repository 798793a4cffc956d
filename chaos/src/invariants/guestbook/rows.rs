//! Row durability checker: the database that a guestbook uses has every entry that it acknowledged.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "no lost acknowledged row",
    description: "every entry that the guestbook acknowledged is in every later read of its \
                  database",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let history = &evidence.guestbook;
    for read in &history.reads {
        let present: BTreeSet<u64> = read.rows.iter().copied().collect();
        let earlier = history.acknowledged.iter().filter(|row| row.at < read.sent);
        let expected: Vec<u64> =
            earlier.filter(|row| row.project == read.project).map(|row| row.row).collect();
        findings.checked += expected.len();
        let lost: Vec<_> = expected.iter().filter(|row| !present.contains(row)).collect();
        if let Some(first) = lost.first() {
            findings.violation(format!(
                "{}: {} of {} acknowledged rows are missing, such as {first}, after: {}",
                read.project,
                lost.len(),
                expected.len(),
                read.after
            ));
        }
    }
}

#[cfg(test)]
#[path = "rows_test.rs"]
mod tests;
