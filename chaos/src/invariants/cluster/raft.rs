//! Raft checkers: elections, terms and revisions, and the fencing of deposed leaders.

use std::collections::BTreeMap;

use crate::evidence::{DiskSwap, Evidence, MasterObservation};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const ONE_LEADER: Invariant = Invariant {
    name: "one leader per term",
    description: "no two masters ever claim to be the leader of the same term",
    check: one_leader,
};

fn one_leader(evidence: &Evidence, findings: &mut Findings) {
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

pub(in crate::invariants) const ELECTIONS: Invariant = Invariant {
    name: "no election without cause",
    description: "a running leader that reaches a quorum keeps its leadership despite load, clock \
                  skew, node faults or the loss of one follower",
    check: elections,
};

fn elections(evidence: &Evidence, findings: &mut Findings) {
    for step in &evidence.quiet {
        findings.step(step.late_ms, |findings| {
            findings.expect(step.before == step.after, || {
                let (before, after) = (step.before, step.after);
                format!("the term went from {before} to {after} after: {}", step.faults)
            });
        });
    }
}

pub(in crate::invariants) const MONOTONIC: Invariant = Invariant {
    name: "nothing goes back",
    description: "a master's term never decreases, even across restarts, and its applied revision \
                  never decreases while it runs",
    check: monotonic,
};

fn monotonic(evidence: &Evidence, findings: &mut Findings) {
    let mut last: BTreeMap<&str, &MasterObservation> = BTreeMap::new();
    for now in &evidence.masters {
        let Some(before) = last.insert(&now.master, now) else { continue };
        let overlaps = |swap: &DiskSwap| {
            swap.master == now.master && swap.from <= now.at && before.at <= swap.until
        };
        let same_life = now.pid == before.pid && !evidence.repairs.iter().any(overlaps);
        let swapped = evidence.disk_swaps.iter().any(overlaps);
        findings.expect(now.term >= before.term || (swapped && !same_life), || {
            format!("{}: term decreased from {} to {}", now.master, before.term, now.term)
        });
        findings.expect(!same_life || now.revision >= before.revision, || {
            format!(
                "{}: revision decreased from {} to {}",
                now.master, before.revision, now.revision
            )
        });
    }
}

pub(in crate::invariants) const FENCING: Invariant = Invariant {
    name: "deposed leaders decide nothing",
    description: "a write that the scheduler or a controller issued in one term has no effect in \
                  a later term",
    check: fencing,
};

fn fencing(evidence: &Evidence, findings: &mut Findings) {
    // Only decisions that came too late prove anything; the others may well have an effect.
    for write in evidence.fenced.iter().filter(|write| write.decided_in < write.committed_in) {
        findings.expect(!write.effective, || {
            format!(
                "{}: log entry {} of term {} held a write issued in term {}, and it took effect",
                write.master, write.index, write.committed_in, write.decided_in
            )
        });
    }
}

#[cfg(test)]
#[path = "raft_test.rs"]
mod tests;
