//! Checkers for operator faults. The checks run while each fault is active; this module reports
//! their recorded results.

use super::{Findings, Promise};
use crate::evidence::{CheckKind, Evidence};

pub(super) const WRITES: Promise = Promise {
    name: "one bad master stops no writes",
    promise: "while one master is behind a firewall, short of disk space, misconfigured or on an \
              empty disk, the others acknowledge writes",
    judge: |evidence| judge(evidence, CheckKind::Writes),
};

pub(super) const NAMES: Promise = Promise {
    name: "one machine per name",
    promise: "a second join under a node's name is refused, and a node's clone starts no container",
    judge: |evidence| judge(evidence, CheckKind::Names),
};

pub(super) const SETTINGS: Promise = Promise {
    name: "settings are the cluster's",
    promise: "a master that was started with another service CIDR allocates from the cluster's",
    judge: |evidence| judge(evidence, CheckKind::Settings),
};

pub(super) const BACKUP: Promise = Promise {
    name: "no stale backup",
    promise: "`snapshot save` fails, or holds every write that was acknowledged before it",
    judge: |evidence| judge(evidence, CheckKind::Backup),
};

fn judge(evidence: &Evidence, kind: CheckKind) -> Findings {
    let mut findings = Findings::default();
    for check in evidence.checks.iter().filter(|check| check.kind == kind) {
        findings.expect(check.failure.is_none(), || check.failure.clone().unwrap_or_default());
    }
    findings
}

#[cfg(test)]
#[path = "operators_test.rs"]
mod tests;
