//! Restore command: changes that are too large for one log entry are staged in the store, and then
//! applied at one revision.

use bytes::Bytes;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::types::{KeyRange, Revision, TxnRequest};

/// The encoded [`StagedChanges`] are stored in chunks under this prefix.
pub const STAGING_PREFIX: &[u8] = b"\0quorate/restore/";
/// Size of one chunk; small enough not to delay heartbeats.
const CHUNK_BYTES: usize = 512 << 10;

/// One write of a restore.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StagedChange {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// `None` deletes the key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// The writes of a restore, in the order of their events. A key may be deleted and then put.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StagedChanges {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<StagedChange>,
}

impl StagedChanges {
    /// Returns [`RestoreRequest::checksum`], and the transactions that stage the changes. The first
    /// one deletes whatever was staged before.
    pub fn into_txns(self) -> (u64, impl Iterator<Item = TxnRequest> + Send) {
        let encoded = Bytes::from(self.encode_to_vec());
        let checksum = checksum(&encoded);
        let puts = (0..encoded.len()).step_by(CHUNK_BYTES).map(move |start| {
            let key = [STAGING_PREFIX, format!("{start:016x}").as_bytes()].concat();
            TxnRequest::put(key, encoded.slice(start..encoded.len().min(start + CHUNK_BYTES)))
        });
        let clear = TxnRequest::delete(KeyRange::prefix(STAGING_PREFIX));
        (checksum, std::iter::once(clear).chain(puts))
    }
}

pub(crate) fn checksum(encoded: &[u8]) -> u64 {
    xxh3_64(encoded)
}

/// Sets the state to that at `base_revision` plus the staged changes, at one new revision, and
/// deletes the staged chunks. Writes after `base_revision` are undone, with the exceptions below.
/// Keys that are attached to a lease never change.
///
/// The result is a transaction response. If `succeeded` is false, nothing changed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RestoreRequest {
    /// The revision from which the changes were computed. It must not be compacted.
    #[prost(uint64, tag = "1")]
    pub base_revision: Revision,
    /// From [`StagedChanges::into_txns`]. The command is rejected if anything else is staged.
    #[prost(fixed64, tag = "2")]
    pub checksum: u64,
    /// A later write in these ranges makes the command fail.
    #[prost(message, repeated, tag = "3")]
    pub guarded: Vec<KeyRange>,
    /// Later writes in these ranges are kept.
    #[prost(message, repeated, tag = "4")]
    pub kept: Vec<KeyRange>,
    /// Later updates in these ranges stay, but creations and deletions are undone. The command fails
    /// if a staged change would overwrite such an update without deleting the key first.
    #[prost(message, repeated, tag = "5")]
    pub updatable: Vec<KeyRange>,
}
