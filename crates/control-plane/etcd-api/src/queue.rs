//! Wait queue behind the Election and Lock services: one key per waiter under a prefix, attached to
//! the waiter's lease. The oldest key holds the lock. The key layout is that of clientv3's
//! `concurrency` package, so its clients can share a queue with callers of these services.

use std::time::Duration;

use bytes::Bytes;
use quorate_store::{
    Compare, CompareResult, CompareTarget, Consistency, EventType, KeyRange, KeyValue, LeaseId, Op,
    OpResult, PutRequest, RangeRequest, RangeResponse, Revision, SortOrder, SortTarget, StoreError,
    TxnRequest, TxnResponse, WatchRequest,
};
use tonic::Status;

use crate::Etcd;
use crate::access::AccessGuard;
use crate::error::store_status;

/// TTL in seconds of the lease that is granted when a caller supplies none (clientv3's default).
const SESSION_TTL: i64 = 60;
/// How often a waiter's lease is renewed per TTL.
const RENEWALS_PER_TTL: u32 = 3;

/// An entry in a lock or election queue.
#[derive(Clone, Debug)]
pub(crate) struct Waiter {
    pub prefix: Bytes,
    pub key: Bytes,
    /// Creation revision of the key.
    pub revision: Revision,
    pub lease: LeaseId,
    /// TTL of the lease.
    ttl: Duration,
    /// Set if the waiter was already at the head of the queue when it enqueued: the revision of
    /// that check.
    turn: Option<Revision>,
}

/// The key prefix of the queue `name`.
pub(crate) fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// A comparison that holds if `key` was created at `revision`. Revision 0 means that the key does
/// not exist.
pub(crate) fn created_at(key: &Bytes, revision: Revision) -> Compare {
    Compare {
        range: KeyRange::single(key.clone()),
        result: CompareResult::Equal.into(),
        target: Some(CompareTarget::CreateRevision(revision)),
    }
}

/// A range request for the head of the queue: the key with the lowest create revision.
fn first(queue: KeyRange) -> RangeRequest {
    RangeRequest {
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        limit: 1,
        ..RangeRequest::new(queue)
    }
}

impl Etcd {
    /// Adds a waiter to the queue. If the lease already has an entry, reuses it and also returns
    /// its key-value, whose value may differ from `value`.
    pub(crate) async fn enqueue(
        &self,
        guard: &AccessGuard,
        name: &[u8],
        lease: LeaseId,
        value: Bytes,
    ) -> Result<(Waiter, Option<KeyValue>), Status> {
        let prefix = prefix(name);
        let key_of = |lease: LeaseId| [prefix.as_ref(), format!("{lease:x}").as_bytes()].concat();
        // Checked twice, so that a refused caller neither grants nor renews a lease.
        guard.write(&key_of(lease))?;
        let (lease, ttl) = self.session(lease).await?;
        let key = Bytes::from(key_of(lease));
        guard.write(&key)?;
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let first = RangeRequest { keys_only: true, ..first(KeyRange::prefix(prefix.clone())) };
        let txn = TxnRequest {
            compare: vec![created_at(&key, 0)],
            success: vec![Op::Put(put).into(), Op::Range(first.clone()).into()],
            failure: vec![
                Op::Range(RangeRequest::key(key.clone())).into(),
                Op::Range(first).into(),
            ],
        };
        let done = self.transact_for(guard, txn).await?;
        let existing = found(&done, 0);
        let revision = existing.as_ref().map_or(done.revision, |kv| kv.create_revision);
        let has_turn = found(&done, 1).is_some_and(|first| first.create_revision == revision);
        let turn = has_turn.then_some(done.revision);
        Ok((Waiter { prefix, key, revision, lease, ttl, turn }, existing))
    }

    /// Renews `lease`, or grants a new lease if it is 0. Returns the lease ID and TTL.
    async fn session(&self, lease: LeaseId) -> Result<(LeaseId, Duration), Status> {
        let seconds = |ttl: i64| Duration::from_secs(u64::try_from(ttl).unwrap_or(0).max(1));
        if lease == 0 {
            let granted = self.store.lease_grant(0, SESSION_TTL).await.map_err(store_status)?;
            return Ok((granted.id, seconds(granted.ttl_seconds)));
        }
        let ttl = self.store.lease_keep_alive(lease).await.map_err(store_status)?;
        if ttl <= 0 {
            return Err(crate::error::lease_not_found());
        }
        Ok((lease, seconds(ttl)))
    }

    /// Waits until `waiter` is at the head of the queue, renewing its lease meanwhile. Dropping the
    /// future dequeues the waiter, unless it was already at the head when it enqueued: that may be
    /// the current holder repeating its request.
    pub(crate) async fn wait_turn(&self, waiter: &Waiter) -> Result<Revision, Status> {
        if let Some(revision) = waiter.turn {
            return Ok(revision);
        }
        let mut dequeue = DequeueGuard { etcd: self.clone(), waiter: Some(waiter.clone()) };
        let revision = loop {
            let request = RangeRequest {
                max_create_revision: waiter.revision.saturating_sub(1),
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Create.into(),
                limit: 1,
                keys_only: true,
                ..RangeRequest::new(KeyRange::prefix(waiter.prefix.clone()))
            };
            let before = self.read(request).await?;
            let Some(ahead) = before.kvs.into_iter().next() else { break before.revision };
            self.wait_deleted(&ahead.key, before.revision + 1, waiter).await?;
        };
        let own = self.read(RangeRequest::key(waiter.key.clone())).await?;
        if own.kvs.first().is_none_or(|kv| kv.create_revision != waiter.revision) {
            return Err(Status::unknown("mutex: session is expired"));
        }
        dequeue.waiter = None;
        Ok(revision)
    }

    async fn wait_deleted(
        &self,
        key: &Bytes,
        from: Revision,
        waiter: &Waiter,
    ) -> Result<(), Status> {
        let range = KeyRange::single(key.clone());
        let request = WatchRequest { range, start_revision: from, ..WatchRequest::default() };
        let mut watcher = match self.store.watch(request) {
            Ok(watcher) => watcher,
            // The caller re-reads the queue.
            Err(StoreError::Compacted(_)) => return Ok(()),
            Err(other) => return Err(store_status(other)),
        };
        let mut alive = tokio::time::interval(waiter.ttl / RENEWALS_PER_TTL);
        loop {
            tokio::select! {
                batch = watcher.next() => match batch {
                    Ok(batch) if batch.events.iter().any(|e| e.kind == EventType::Delete) => {
                        return Ok(());
                    }
                    Ok(_) => {}
                    Err(StoreError::Compacted(_)) => return Ok(()),
                    Err(other) => return Err(store_status(other)),
                },
                _ = alive.tick() => {
                    // A failed renewal does not mean that the lease expired. `wait_turn` checks for
                    // expiry when the waiter reaches the head.
                    if let Err(error) = self.store.lease_keep_alive(waiter.lease).await {
                        tracing::debug!(%error, "failed to renew the lease of a lock waiter");
                    }
                }
            }
        }
    }

    /// Reads the head of the queue within `allowed`, the range that the caller may read.
    pub(crate) async fn head(&self, allowed: KeyRange) -> Result<RangeResponse, Status> {
        self.read(first(allowed)).await
    }

    async fn read(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.store.range(request, Consistency::Linearizable).await.map_err(store_status)
    }
}

/// The first key returned by the range operation at index `operation` of a transaction.
fn found(done: &TxnResponse, operation: usize) -> Option<KeyValue> {
    match done.responses.get(operation)?.result.as_ref()? {
        OpResult::Range(found) => found.kvs.first().cloned(),
        _ => None,
    }
}

/// Deletes the waiter's key on drop, unless disarmed.
struct DequeueGuard {
    etcd: Etcd,
    waiter: Option<Waiter>,
}

impl Drop for DequeueGuard {
    fn drop(&mut self) {
        let Some(waiter) = self.waiter.take() else { return };
        let etcd = self.etcd.clone();
        // Task "leave queue": if the delete fails, the key is removed when its lease expires.
        tokio::spawn(async move {
            let txn = TxnRequest {
                compare: vec![created_at(&waiter.key, waiter.revision)],
                ..TxnRequest::delete(KeyRange::single(waiter.key))
            };
            if let Err(status) = etcd.transact(txn).await {
                tracing::debug!(%status, "failed to delete waiter key; its lease will expire it");
            }
        });
    }
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
