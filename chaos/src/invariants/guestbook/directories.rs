//! Data directory checker: a database is initialized once, on one machine.

use std::collections::{BTreeMap, BTreeSet};

use crate::evidence::{DataDirectory, Evidence};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "one data directory",
    description: "each database only ever has one data directory, on one machine, and it is never \
                  initialized again",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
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
#[path = "directories_test.rs"]
mod tests;
