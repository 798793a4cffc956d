//! Idempotent writes: a request with a [`RequestId`] takes effect at most once, and a repeat on any
//! master gets the first result.
//!
//! The transaction of the write also creates a *record* under the ID, and fails if that exists. The
//! record names the object's key and nothing of its content: the result is read from the store's
//! history, at the record's revision. A request that changes nothing leaves no record, unless it
//! is a retry ([`Registry::conclude`]).

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_objects::Kind;
use quorate_store::{
    Consistency, KeyRange, KeyValue, MAX_TXN_OPS, RangeRequest, Revision, StoreError, Term,
};
use tokio_util::sync::CancellationToken;

use crate::error::RegistryError;
use crate::object::{Object, ObjectKey};
use crate::registry::Registry;
use crate::txn::{Outcome, TxnBuilder};

const PREFIX: &str = "\0quorate/requests/";
/// The record of a request that was concluded without a write.
const NO_EFFECT: &[u8] = b"n";
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// Records are kept for this many intervals: five minutes, which is half of the default history.
const INTERVALS_KEPT: usize = 10;
/// Above this many records, retention drops to one interval.
const MAX_RECORDS: u64 = 100_000;
/// Records that a sweep reads at a time.
const PAGE: u64 = 4096;

/// What a write did to its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum WriteEffect {
    Created = b'c',
    /// The object was changed or marked for deletion.
    Updated = b'u',
    /// The object was removed from the store.
    Deleted = b'd',
}

/// The identity of one client request. Clones share its outcome.
#[derive(Clone, Debug)]
pub struct RequestId {
    record: Bytes,
    effect: Arc<OnceLock<WriteEffect>>,
    is_retry: bool,
    /// Whether this attempt has looked for a record, found none, and not tried to write since.
    found_no_record: Arc<AtomicBool>,
}

impl RequestId {
    /// `digest` must cover the user, the client's key and the whole request.
    #[must_use]
    pub fn new(digest: &[u8], is_retry: bool) -> Self {
        let record = format!("{PREFIX}{}", hex::encode(digest));
        Self {
            record: record.into(),
            effect: Arc::default(),
            is_retry,
            found_no_record: Arc::default(),
        }
    }

    /// Set once this attempt has written, or has found the record of an earlier one.
    #[must_use]
    pub fn effect(&self) -> Option<WriteEffect> {
        self.effect.get().copied()
    }
}

/// The record that a transaction creates.
#[derive(Debug)]
pub(crate) struct Record {
    id: RequestId,
    effect: WriteEffect,
    object: Bytes,
}

impl Record {
    /// The record of a write to `object`, if the request has an ID.
    pub fn of(id: Option<&RequestId>, effect: WriteEffect, object: &ObjectKey) -> Option<Self> {
        Some(Self { id: id?.clone(), effect, object: object.store_key() })
    }

    pub fn key(&self) -> Bytes {
        self.id.record.clone()
    }

    pub fn value(&self) -> Bytes {
        [&[self.effect as u8], &self.object[..]].concat().into()
    }

    pub fn committed(&self) {
        let _ = self.id.effect.set(self.effect);
    }

    /// The error of a transaction that found the record. [`Registry::once`] replaces it with the
    /// first result, if there is one.
    pub fn repeated() -> RegistryError {
        conflict("an earlier attempt has completed without effect; use a new key".to_owned())
    }
}

fn conflict(message: String) -> RegistryError {
    RegistryError::Conflict { resource: "request".into(), name: "Idempotency-Key".into(), message }
}

impl Registry {
    /// Runs `write`. If it fails or changes nothing, an earlier attempt may be the reason; `replay`
    /// then builds the result from what that attempt wrote.
    pub(crate) async fn once<T>(
        &self,
        id: &RequestId,
        kind: &'static Kind,
        write: impl Future<Output = Result<T, RegistryError>>,
        replay: fn(Arc<Object>, WriteEffect) -> T,
    ) -> Result<T, RegistryError> {
        id.found_no_record.store(false, Relaxed);
        let result = write.await;
        let has_no_quorum = result
            .as_ref()
            .is_err_and(|e| e.retryable() || matches!(e, RegistryError::OutcomeUnknown(_)));
        if has_no_quorum || id.effect().is_some() {
            return result;
        }
        match self.recall(id, kind).await? {
            Some((object, effect)) => Ok(replay(object, effect)),
            None => result,
        }
    }

    /// Records that a retry had no effect. Call it before sending a write's response. Otherwise an
    /// earlier attempt stuck in a frozen master could still apply, and undo the client's next
    /// write.
    ///
    /// # Errors
    /// [`RegistryError::Unavailable`] if an earlier attempt has just completed. The next retry gets
    /// its result.
    pub async fn conclude(&self, id: Option<&RequestId>) -> Result<(), RegistryError> {
        let is_open = |id: &&RequestId| id.effect().is_none() && id.found_no_record.load(Relaxed);
        let Some(id) = id.filter(|id| id.is_retry).filter(is_open) else { return Ok(()) };
        let mut txn = TxnBuilder::default();
        txn.essential = true;
        txn.expect(id.record.clone(), 0);
        txn.put(id.record.clone(), Bytes::from_static(NO_EFFECT));
        match Box::pin(txn.commit(&self.inner.proposer, None)).await? {
            Outcome::Done(_) => Ok(()),
            Outcome::Failed(_) => Err(RegistryError::unavailable(
                "an earlier attempt has just completed; retry with the same key",
            )),
        }
    }

    /// The object as an earlier attempt of this request wrote it, if any attempt has written.
    ///
    /// # Errors
    /// [`RegistryError::Conflict`] if an attempt has written but its result has been compacted.
    pub async fn recall(
        &self,
        id: &RequestId,
        kind: &'static Kind,
    ) -> Result<Option<(Arc<Object>, WriteEffect)>, RegistryError> {
        let request = RangeRequest::key(id.record.clone());
        let mut found = self.inner.store.range(request, Consistency::Linearizable).await?;
        let Some(KeyValue { value, mod_revision: revision, .. }) = found.kvs.pop() else {
            id.found_no_record.store(true, Relaxed);
            return Ok(None);
        };
        if value == NO_EFFECT {
            return Ok(None);
        }
        let effects = [WriteEffect::Created, WriteEffect::Updated, WriteEffect::Deleted];
        let effect = effects.into_iter().find(|effect| value.first() == Some(&(*effect as u8)));
        let effect =
            effect.ok_or_else(|| RegistryError::Internal("a request record is damaged".into()))?;
        let at = revision - u64::from(effect == WriteEffect::Deleted);
        let stored = self.read_at(value.slice(1..), at).await?.ok_or_else(|| {
            conflict(format!("it was applied at revision {revision}, which has been compacted"))
        })?;
        let plain = Box::pin(self.inner.proposer.sealer.open(&stored.key, stored.value)).await?;
        let object = Arc::new(Object::decode(kind, &plain, revision)?);
        let _ = id.effect.set(effect);
        Ok(Some((object, effect)))
    }

    /// Reads a key at a revision that this master has applied; `None` if that value has been
    /// compacted.
    async fn read_at(
        &self,
        key: Bytes,
        revision: Revision,
    ) -> Result<Option<KeyValue>, RegistryError> {
        let read = |revision| {
            let request = RangeRequest { revision, ..RangeRequest::key(key.clone()) };
            self.inner.store.range(request, Consistency::Serializable)
        };
        let mut found = match read(revision).await {
            Err(StoreError::Compacted(_)) => read(0).await?,
            found => found?,
        };
        Ok(found.kvs.pop().filter(|stored| stored.mod_revision <= revision))
    }

    /// While this master leads, deletes old records. Runs until `cancel`.
    ///
    /// Every master samples its revision once per interval, so ages need no wall clock and survive
    /// leader changes.
    pub async fn expire_request_ids(self, cancel: CancellationToken) {
        let store = &self.inner.store;
        let mut revisions = VecDeque::new();
        while cancel.run_until_cancelled(tokio::time::sleep(SWEEP_INTERVAL)).await.is_some() {
            let ready = store.leadership().borrow().ready;
            if let Some(term) = ready
                && let Err(error) = self.sweep(&revisions, term).await
            {
                tracing::debug!(%error, "failed to delete expired request records");
            }
            revisions.push_front(*store.applied().borrow());
            revisions.truncate(INTERVALS_KEPT);
        }
    }

    /// Deletes expired records. `revisions` has one sample per interval, newest first.
    async fn sweep(&self, revisions: &VecDeque<Revision>, term: Term) -> Result<(), RegistryError> {
        let store = &self.inner.store;
        let mut range = KeyRange::prefix(PREFIX);
        let count = RangeRequest { count_only: true, ..RangeRequest::new(range.clone()) };
        let count = store.range(count, Consistency::Serializable).await?.count;
        let age = if count > MAX_RECORDS { 1 } else { INTERVALS_KEPT };
        let Some(&expired) = revisions.get(age - 1) else { return Ok(()) };
        loop {
            let page =
                RangeRequest { keys_only: true, limit: PAGE, ..RangeRequest::new(range.clone()) };
            let mut page = store.range(page, Consistency::Serializable).await?.kvs;
            let Some(last) = page.last() else { return Ok(()) };
            range.key = [&last.key[..], b"\0"].concat().into();
            page.retain(|record| record.mod_revision <= expired);
            for records in page.chunks(MAX_TXN_OPS) {
                let mut txn = TxnBuilder::default();
                txn.essential = true;
                records.iter().for_each(|record| txn.delete(record.key.clone()));
                txn.commit(&self.inner.proposer, Some(term)).await?;
            }
        }
    }
}

#[cfg(test)]
#[path = "request_id_test.rs"]
mod tests;
