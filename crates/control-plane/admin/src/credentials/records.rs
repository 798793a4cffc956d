//! The credential records in the store: their keys, and how they are read and written.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_pki::Revocations;
use quorate_registry::Issuance;
use quorate_store::{
    Command, Compare, Consistency, Event, EventType, KeyRange, KeyValue, Op, RangeRequest,
    Revision, Term, TxnRequest,
};

use super::Credentials;
use crate::{AdminError, Result};

/// Prefix of all records, including those of [`Issuance`].
pub(super) const ALL: &str = "\0quorate/credentials/";
/// The [`super::trust::TrustRecord`].
pub(super) const TRUST: &str = "\0quorate/credentials/trust";
/// By member ID: the credential ID of that master's certificate.
pub(super) const MASTERS: &str = "\0quorate/credentials/masters/";
/// By credential ID, without a value: the certificates of removed masters.
pub(super) const REVOKED_IDS: &str = "\0quorate/credentials/revoked-ids/";
/// By user name: a [`super::users::UserRecord`].
pub(super) const USERS: &str = "\0quorate/credentials/users/";
/// By node name, without a value: the Nodes that came with another cluster's snapshot.
pub(super) const UNCLAIMED: &str = "\0quorate/credentials/unclaimed/";

/// The fence of a write that any master may make.
pub(super) const UNFENCED: Term = 0;
/// Attempts at a compare-and-swap.
pub(super) const MAX_ATTEMPTS: usize = 8;
/// Independent changes in one transaction, which has at most 128 operations.
const CHANGES_PER_TXN: usize = 24;

/// A copy of some of the records.
#[derive(Debug, Default)]
pub(super) struct Records {
    by_key: BTreeMap<String, KeyValue>,
    /// The revision at which they were listed.
    pub listed_at: Revision,
}

impl Records {
    pub fn apply(&mut self, event: Event) {
        let key = text(&event.kv.key);
        match event.kind {
            EventType::Put => self.by_key.insert(key, event.kv),
            EventType::Delete => self.by_key.remove(&key),
        };
    }

    pub fn get(&self, key: &str) -> Option<&KeyValue> {
        self.by_key.get(key)
    }

    /// The records under a prefix, each with the rest of its key.
    pub fn under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a KeyValue)> {
        let from = self.by_key.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.map_while(move |(key, kv)| Some((key.strip_prefix(prefix)?, kv)))
    }

    pub fn revocations(&self) -> Revocations {
        let names = self.under(Issuance::PREFIX).filter_map(|(name, kv)| {
            let revoked = Issuance::decode(&kv.value)?.revoked_ms;
            (revoked > 0).then(|| (name.to_owned(), revoked))
        });
        let ids = self.under(REVOKED_IDS).filter_map(|(id, _)| id.parse().ok());
        Revocations { names: names.collect(), ids: ids.collect() }
    }
}

/// The issuance in a record that may be missing, and the revision to expect when replacing it.
pub(super) fn issuance(record: Option<&KeyValue>) -> (Issuance, Revision) {
    let issuance = record.and_then(|kv| Issuance::decode(&kv.value)).unwrap_or_default();
    (issuance, record.map_or(0, |kv| kv.mod_revision))
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The error after [`MAX_ATTEMPTS`].
pub(super) fn contended() -> AdminError {
    AdminError::Unavailable("the credential records keep changing; retry".to_owned())
}

#[derive(Clone, Default)]
pub(super) struct Change(TxnRequest);

impl Change {
    /// Makes it conditional on the key's revision; 0: the key does not exist.
    pub fn if_unchanged(mut self, key: impl Into<Bytes>, revision: Revision) -> Self {
        self.0.compare.push(Compare::mod_revision(key, revision));
        self
    }

    pub fn put(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.0.success.extend(TxnRequest::put(key, value).success);
        self
    }

    pub fn delete(self, key: impl Into<Bytes>) -> Self {
        self.delete_range(KeyRange::single(key))
    }

    pub fn delete_range(mut self, range: KeyRange) -> Self {
        self.0.success.extend(TxnRequest::delete(range).success);
        self
    }
}

impl Credentials {
    /// Reads the records under a prefix, linearizably.
    pub(super) async fn list(&self, prefix: &'static str) -> Result<Records> {
        let request = RangeRequest::new(KeyRange::prefix(prefix));
        let found = self.store.range(request, Consistency::Linearizable).await?;
        let by_key = found.kvs.into_iter().map(|kv| (text(&kv.key), kv)).collect();
        Ok(Records { by_key, listed_at: found.revision })
    }

    /// Reads one record, linearizably.
    pub(super) async fn read(&self, key: &str) -> Result<Option<KeyValue>> {
        let request = RangeRequest::key(key.to_owned());
        Ok(self.store.range(request, Consistency::Linearizable).await?.kvs.pop())
    }

    /// Returns whether its conditions held. A full store accepts it, so that revocation always works.
    pub(super) async fn commit(&self, change: Change, fence: Term) -> Result<bool> {
        let command = Command { fence, essential: true, ..Command::from(change.0) };
        Ok(self.store.propose(command).await?.into_txn()?.succeeded)
    }

    /// Commits changes of distinct keys, skipping those whose conditions do not hold.
    pub(super) async fn commit_each(&self, changes: Vec<Change>, fence: Term) -> Result<()> {
        for chunk in changes.chunks(CHANGES_PER_TXN) {
            let txn = TxnRequest::unconditional(chunk.iter().map(|it| Op::Txn(it.0.clone())));
            self.commit(Change(txn), fence).await?;
        }
        Ok(())
    }
}
