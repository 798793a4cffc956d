//! Election safety checker: there is at most one leader per term.

use std::collections::BTreeMap;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "one leader per term",
    description: "no two masters ever claim to be the leader of the same term",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let mut leaders: BTreeMap<u64, &str> = BTreeMap::new();
    for observation in evidence.masters.iter().filter(|observation| observation.leads) {
        let first = *leaders.entry(observation.term).or_insert(&observation.master);
        findings.expect(first == observation.master, || {
            format!(
                "term {}: both {first} and {} claimed leadership",
                observation.term, observation.master
            )
        });
    }
}

#[cfg(test)]
#[path = "one_leader_test.rs"]
mod tests;
