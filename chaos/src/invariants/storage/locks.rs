//! Lock and lease checkers: a lock has one holder at a time, and a lease does not expire before its
//! TTL.

use std::collections::BTreeMap;

use crate::evidence::{Evidence, LockHold};
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const FENCED: Invariant = Invariant {
    name: "locks are fenced",
    description: "no write under a lock succeeds after another client has acquired the lock",
    check: fenced,
};

pub(in crate::invariants) const LEASES: Invariant = Invariant {
    name: "leases live their time",
    description: "a lock that was not released is not acquired by another client until the TTL \
                  has passed since its last acknowledged renewal",
    check: lived,
};

/// Holders of each lock, in order.
fn holders(evidence: &Evidence) -> BTreeMap<&str, Vec<&LockHold>> {
    let mut holders: BTreeMap<&str, Vec<&LockHold>> = BTreeMap::new();
    for held in &evidence.held {
        holders.entry(&held.lock).or_default().push(held);
    }
    holders.values_mut().for_each(|held| held.sort_by_key(|held| held.token));
    holders
}

fn fenced(evidence: &Evidence, findings: &mut Findings) {
    let holders = holders(evidence);
    for write in &evidence.guarded {
        let later = holders.get(write.lock.as_str()).into_iter().flatten();
        let next = later.map(|held| held.token).find(|token| *token > write.token);
        let in_time = next.is_none_or(|next| write.revision < next);
        findings.expect(in_time && write.revision > write.token, || {
            format!(
                "{}: the holder of token {} wrote at revision {}, after the lock was taken at {:?}",
                write.lock, write.token, write.revision, next
            )
        });
    }
}

fn lived(evidence: &Evidence, findings: &mut Findings) {
    for (lock, held) in holders(evidence) {
        for pair in held.windows(2) {
            let [one, next] = pair else { continue };
            if one.given_up {
                continue;
            }
            let until = one.renewed_at + one.ttl_ms * 1_000_000;
            findings.expect(next.taken_at >= until, || {
                format!(
                    "{lock}: the lease behind token {} had {} ms left when token {} was issued",
                    one.token,
                    (until - next.taken_at) / 1_000_000,
                    next.token
                )
            });
        }
    }
}

#[cfg(test)]
#[path = "locks_test.rs"]
mod tests;
