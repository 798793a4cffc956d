//! Raft metadata in the state database: the last applied log ID and the membership, written
//! atomically with the data.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::peer as pb;
use quorate_store::{Keyspace, View, Write};

use crate::raft::codec;
use crate::raft::types::{LogId, SnapshotMeta, StoredMembership};

pub(crate) const APPLIED: &[u8] = b"raft/applied";
pub(crate) const MEMBERSHIP: &[u8] = b"raft/membership";

/// The last applied log ID and the last applied membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StateMeta {
    pub applied: Option<LogId>,
    /// An `Arc`, because it is cloned for every batch but rarely changes.
    pub membership: Arc<StoredMembership>,
}

impl StateMeta {
    pub(crate) fn load(view: &impl View) -> io::Result<Self> {
        let get = |key: &[u8]| view.get(Keyspace::Meta, key).map_err(io::Error::other);
        let applied = get(APPLIED)?.map(|bytes| codec::decode_log_id(&bytes)).transpose()?;
        let membership = match get(MEMBERSHIP)? {
            Some(bytes) => {
                let stored = pb::StoredMembership::decode(bytes)
                    .map_err(|_| codec::Malformed("membership in the state"))?;
                Arc::new(codec::stored_membership_from(stored)?)
            }
            None => Arc::default(),
        };
        Ok(Self { applied, membership })
    }

    /// The metadata writes to commit atomically with a batch of entries.
    pub(crate) fn changes(&self, membership_changed: bool) -> Vec<Write> {
        let mut changes = Vec::with_capacity(2);
        if let Some(applied) = self.applied {
            let bytes = codec::log_id_to(applied).encode_to_vec();
            changes.push((Keyspace::Meta, Bytes::from_static(APPLIED), Some(bytes.into())));
        }
        if membership_changed {
            let bytes = codec::stored_membership_to(&self.membership).encode_to_vec();
            changes.push((Keyspace::Meta, Bytes::from_static(MEMBERSHIP), Some(bytes.into())));
        }
        changes
    }

    pub(crate) fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: StoredMembership::clone(&self.membership),
        }
    }
}
