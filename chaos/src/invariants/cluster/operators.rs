//! Checkers for operator faults. The checks run while each fault is active; this module reports
//! their recorded results.

use crate::evidence::{CheckKind, Evidence};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const WRITES: Invariant = Invariant {
    name: "one bad master stops no writes",
    description: "while one master is behind a firewall, short of disk space, misconfigured or on \
                  an empty disk, the others acknowledge writes",
    check: |evidence, findings| check(evidence, CheckKind::Writes, findings),
};

pub(in crate::invariants) const NAMES: Invariant = Invariant {
    name: "one machine per name",
    description: "a second join under a node's name is refused, and a node's clone starts no \
                  container",
    check: |evidence, findings| check(evidence, CheckKind::Names, findings),
};

pub(in crate::invariants) const SETTINGS: Invariant = Invariant {
    name: "settings are the cluster's",
    description: "a master that was started with another service CIDR allocates from the cluster's",
    check: |evidence, findings| check(evidence, CheckKind::Settings, findings),
};

pub(in crate::invariants) const BACKUP: Invariant = Invariant {
    name: "no stale backup",
    description: "`snapshot save` fails, or holds every write that was acknowledged before it",
    check: |evidence, findings| check(evidence, CheckKind::Backup, findings),
};

pub(in crate::invariants) const ADMISSION: Invariant = Invariant {
    name: "admission is never skipped",
    description: "no master admits what a policy forbids, not even right after it has started",
    check: |evidence, findings| check(evidence, CheckKind::Admission, findings),
};

pub(in crate::invariants) const MEMBERS: Invariant = Invariant {
    name: "swaps keep the members",
    description: "no swap drops a member, changes the number of voters, or promotes a learner that \
                  is not a standby",
    check: |evidence, findings| check(evidence, CheckKind::Members, findings),
};

pub(in crate::invariants) const SAFE_SWAPS: Invariant = Invariant {
    name: "no swap lowers the tolerance",
    description: "by the real links and disks, no swap leaves the cluster able to lose fewer masters \
                  or zones, or gives a vote to a master with a full disk or a wrong clock",
    check: |evidence, findings| check(evidence, CheckKind::SafeSwaps, findings),
};

pub(in crate::invariants) const STABLE_ROLES: Invariant = Invariant {
    name: "roles come to rest",
    description: "once the votes are home or spread, and the highest priority leads, no swap or election \
                  follows without a fault",
    check: |evidence, findings| check(evidence, CheckKind::StableRoles, findings),
};

fn check(evidence: &Evidence, kind: CheckKind, findings: &mut Findings) {
    for check in evidence.checks.iter().filter(|check| check.kind == kind) {
        findings.expect(check.failure.is_none(), || check.failure.clone().unwrap_or_default());
    }
}

#[cfg(test)]
#[path = "operators_test.rs"]
mod tests;
