//! Lease expiry tracker (etcd's lessor). Remaining TTLs live only in the leader's memory; they are
//! not part of the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::command::{CommandKind, LeaseGrantRequest};
use crate::error::StoreError;
use crate::store::{LeaseGranted, Store};
use crate::types::{LeaseId, Term};

/// Revocations proposed concurrently. They share log appends and fsyncs, and the limit keeps a mass
/// expiry from filling the proposal queue.
const MAX_CONCURRENT_REVOCATIONS: usize = 256;
const REVOKE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Attempts to pick an unused lease ID. The first nearly always succeeds.
const ID_ATTEMPTS: usize = 8;

/// Proposes a lease grant. If `id` is 0, picks an unused ID.
///
/// # Errors
/// As [`Store::lease_grant`].
pub async fn grant_lease<S: Store + ?Sized>(
    store: &S,
    id: LeaseId,
    ttl_seconds: i64,
) -> Result<LeaseGranted, StoreError> {
    let mut attempts = if id == 0 { ID_ATTEMPTS } else { 1 };
    loop {
        attempts -= 1;
        // Lease IDs are positive, as in etcd.
        let id = if id == 0 { rand::random_range(1..=LeaseId::MAX) } else { id };
        let grant = CommandKind::LeaseGrant(LeaseGrantRequest { id, ttl_seconds });
        match store.propose(grant.into()).await {
            Ok(result) => return Ok(LeaseGranted { id, ttl_seconds, revision: result.revision }),
            Err(StoreError::LeaseExists(_)) if attempts > 0 => {}
            Err(error) => return Err(error),
        }
    }
}

/// A lease change made by an applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    Granted {
        id: LeaseId,
        ttl_seconds: i64,
    },
    /// The lease and its keys were deleted.
    Revoked {
        id: LeaseId,
    },
}

/// This master is not the leader, so it does not know the remaining TTLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeading;

/// Tracks all leases and, on the leader, their remaining TTLs.
///
/// A new leader cannot know the remaining TTLs, so it resets every lease to its full TTL. A key may
/// therefore outlive its TTL, but never expires early.
#[derive(Debug, Default)]
pub struct Lessor {
    leases: Mutex<Leases>,
    /// Wakes waiting tasks when leases or leadership change.
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Leases {
    /// The current term, if this master is the leader.
    leading: Option<Term>,
    /// What a new leader adds to every TTL.
    election_grace: Duration,
    all: BTreeMap<LeaseId, Lease>,
    /// Leases ordered by expiry time, excluding those being revoked.
    queue: BTreeSet<(Instant, LeaseId)>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    ttl_seconds: i64,
    expires: Instant,
    /// The term in which a revocation was proposed that may still be applied. The lease cannot be
    /// renewed in that term. In a later term, fencing rejects the revocation.
    expiring: Option<Term>,
}

/// Outcome of proposing a lease revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revocation {
    /// Applied, or rejected by `apply`.
    Done,
    /// The proposal never reached the log.
    NotProposed,
    /// The proposal may be in the log, and could be applied at any time.
    Unknown,
}

/// An expired lease.
#[derive(Clone, Copy)]
struct Due {
    id: LeaseId,
    /// An earlier revocation in this term has an unknown outcome.
    doubtful: bool,
}

impl Leases {
    fn schedule(&mut self, id: LeaseId, expires: Instant) {
        let Some(lease) = self.all.get_mut(&id) else { return };
        self.queue.remove(&(lease.expires, id));
        lease.expires = expires;
        if self.leading.is_some() {
            self.queue.insert((expires, id));
        }
    }

    fn insert(&mut self, id: LeaseId, ttl_seconds: i64, now: Instant) {
        self.all.insert(id, Lease { ttl_seconds, expires: now, expiring: None });
        self.schedule(id, now + seconds(ttl_seconds));
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.all.remove(&id) {
            self.queue.remove(&(lease.expires, id));
        }
    }

    fn extend_all(&mut self, now: Instant) {
        self.queue.clear();
        for (id, lease) in &mut self.all {
            let ends = lease.expiring.is_some() && lease.expiring == self.leading;
            let ttl = seconds(lease.ttl_seconds) + self.election_grace;
            lease.expires = now + if ends { REVOKE_RETRY_DELAY } else { ttl };
            if self.leading.is_some() {
                self.queue.insert((lease.expires, *id));
            }
        }
    }

    /// Dequeues expired leases and marks them as being revoked.
    fn take_due(&mut self, now: Instant) -> Vec<Due> {
        let mut due = Vec::new();
        while due.len() < MAX_CONCURRENT_REVOCATIONS
            && let Some(&(expires, id)) = self.queue.first()
            && expires <= now
        {
            self.queue.pop_first();
            if let Some(lease) = self.all.get_mut(&id) {
                let doubtful = lease.expiring.is_some() && lease.expiring == self.leading;
                lease.expiring = self.leading;
                due.push(Due { id, doubtful });
            }
        }
        due
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

impl Lessor {
    /// Records applied lease changes, in log order.
    pub(crate) fn change(&self, changes: Vec<LeaseChange>) {
        if changes.is_empty() {
            return;
        }
        let now = Instant::now();
        let mut leases = self.leases.lock();
        for change in changes {
            match change {
                LeaseChange::Granted { id, ttl_seconds } => leases.insert(id, ttl_seconds, now),
                LeaseChange::Revoked { id } => leases.remove(id),
            }
        }
        drop(leases);
        self.changed.send_replace(());
    }

    /// Replaces all leases after the state was replaced.
    pub(crate) fn reset(&self, all: Vec<(LeaseId, i64)>) {
        let now = Instant::now();
        let mut leases = self.leases.lock();
        leases.all.clear();
        leases.queue.clear();
        for (id, ttl_seconds) in all {
            leases.insert(id, ttl_seconds, now);
        }
        drop(leases);
        self.changed.send_replace(());
    }

    /// Sets the time that a new leader adds to every TTL, in which clients can find it. In etcd that is
    /// the election timeout.
    pub fn set_election_grace(&self, grace: Duration) {
        self.leases.lock().election_grace = grace;
    }

    /// Sets the term in which this master leads, or `None` if it is not the leader. Each new term
    /// resets all leases to their full TTL.
    pub fn lead(&self, term: Option<Term>) {
        let mut leases = self.leases.lock();
        if leases.leading == term {
            return;
        }
        leases.leading = term;
        leases.extend_all(Instant::now());
        drop(leases);
        self.changed.send_replace(());
    }

    pub fn ids(&self) -> Vec<LeaseId> {
        self.leases.lock().all.keys().copied().collect()
    }

    /// Resets a lease to its full TTL and returns that in seconds, or 0 if the lease does not
    /// exist. Waits while a revocation of the lease is in flight, so callers need a timeout.
    ///
    /// The caller must confirm leadership *afterwards*: a newer leader may already be counting down
    /// the TTL.
    ///
    /// # Errors
    /// If this master is not the leader.
    pub async fn renew(&self, id: LeaseId) -> Result<i64, NotLeading> {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            {
                let mut leases = self.leases.lock();
                if leases.leading.is_none() {
                    return Err(NotLeading);
                }
                match leases.all.get(&id).copied() {
                    None => return Ok(0),
                    Some(lease) if lease.expiring != leases.leading => {
                        leases.schedule(id, Instant::now() + seconds(lease.ttl_seconds));
                        return Ok(lease.ttl_seconds);
                    }
                    Some(_) => {}
                }
            }
            // Cannot fail: `self` owns the sender.
            let _ = changed.changed().await;
        }
    }

    /// The granted and the remaining TTL of a lease, or `None` if it does not exist.
    ///
    /// # Errors
    /// If this master is not the leader.
    pub fn remaining(&self, id: LeaseId) -> Result<Option<(i64, Duration)>, NotLeading> {
        let leases = self.leases.lock();
        if leases.leading.is_none() {
            return Err(NotLeading);
        }
        let left = |lease: &Lease| lease.expires.saturating_duration_since(Instant::now());
        Ok(leases.all.get(&id).map(|lease| (lease.ttl_seconds, left(lease))))
    }

    /// Revokes expired leases whenever this master is the leader. `revoke` proposes a revocation
    /// fenced with the given term and reports the outcome. Never returns.
    pub async fn expire<F: Future<Output = Revocation>>(
        &self,
        revoke: impl Fn(LeaseId, Term) -> F,
    ) {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let (due, term, next) = {
                let mut leases = self.leases.lock();
                let due = leases.take_due(Instant::now());
                let next = leases.queue.first().map(|(expires, _)| *expires);
                (due, leases.leading.unwrap_or(0), next)
            };
            if due.is_empty() {
                let wait = async {
                    match next {
                        Some(next) => tokio::time::sleep_until(next).await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    () = wait => {}
                    // Cannot fail: `self` owns the sender.
                    _ = changed.changed() => {}
                }
                continue;
            }
            let revoked = due.iter().map(|due| revoke(due.id, term));
            let outcomes = join_all(revoked).await;
            let failed = due.into_iter().zip(outcomes);
            let failed: Vec<_> = failed.filter(|(_, came)| *came != Revocation::Done).collect();
            self.retry_later(&failed, term);
        }
    }

    /// Schedules a retry of failed revocations, unless the term has changed, which resets all TTLs.
    fn retry_later(&self, failed: &[(Due, Revocation)], term: Term) {
        let mut leases = self.leases.lock();
        if failed.is_empty() || leases.leading != Some(term) {
            return;
        }
        for (Due { id, doubtful }, came) in failed {
            if *came == Revocation::NotProposed
                && !doubtful
                && let Some(lease) = leases.all.get_mut(id)
            {
                lease.expiring = None;
            }
            leases.schedule(*id, Instant::now() + REVOKE_RETRY_DELAY);
        }
        drop(leases);
        self.changed.send_replace(());
    }
}

#[cfg(test)]
#[path = "lessor_test.rs"]
mod tests;
