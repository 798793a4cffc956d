//! Database checkers: a guestbook's database keeps its rows, and is initialized once.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::{DataDirectory, Evidence};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const ROWS: Invariant = Invariant {
    name: "no lost acknowledged row",
    description: "every entry that the guestbook acknowledged is in every later read of its \
                  database",
    check: rows,
};

fn rows(evidence: &Evidence, findings: &mut Findings) {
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

pub(in crate::invariants) const DIRECTORIES: Invariant = Invariant {
    name: "one data directory",
    description: "each database only ever has one data directory, on one machine, and it is never \
                  initialized again",
    check: directories,
};

fn directories(evidence: &Evidence, findings: &mut Findings) {
    let mut firsts: BTreeMap<&str, &DataDirectory> = BTreeMap::new();
    let mut reported = BTreeSet::new();
    for directory in &evidence.guestbook.directories {
        findings.count_check();
        let first = describe(firsts.entry(&directory.project).or_insert(directory));
        let this = describe(directory);
        if this != first && reported.insert(this.clone()) {
            findings.violation(format!(
                "{}: the data was in {first}, but {this} exists after: {}",
                directory.project, directory.after
            ));
        }
    }
}

fn describe(directory: &DataDirectory) -> String {
    format!("{}:{} (system {})", directory.machine, directory.path, directory.system_id)
}

#[cfg(test)]
#[path = "database_test.rs"]
mod tests;
