//! Replica consistency checker: members at the same revision hold the same data.

use std::collections::BTreeMap;

use crate::evidence::{Evidence, MemberContents};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "members agree",
    description: "members at the same revision hold the same keys with the same values and \
                  revisions",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let mut first: BTreeMap<(u64, &str), &MemberContents> = BTreeMap::new();
    for member in &evidence.members {
        let reference = *first.entry((member.revision, &member.part)).or_insert(member);
        if reference.member == member.member {
            continue;
        }
        findings.expect(reference.contents == member.contents, || differences(reference, member));
    }
}

fn differences(one: &MemberContents, other: &MemberContents) -> String {
    let keys = one.contents.keys().chain(other.contents.keys());
    let mut different: Vec<&String> =
        keys.filter(|key| one.contents.get(*key) != other.contents.get(*key)).collect();
    different.sort();
    different.dedup();
    let shown: Vec<String> = different
        .iter()
        .take(3)
        .map(|key| {
            format!("{key} ({:?} and {:?})", one.contents.get(*key), other.contents.get(*key))
        })
        .collect();
    format!(
        "{} and {} differ in {:?} at revision {} in {} keys: {}",
        one.member,
        other.member,
        one.part,
        one.revision,
        different.len(),
        shown.join(", ")
    )
}

#[cfg(test)]
#[path = "replicas_test.rs"]
mod tests;
