//! Storage backend interface: the ordered keyspaces, consistent views and atomic write batches that
//! the state machine needs from a database.

use std::fmt::Display;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::error::StoreError;

/// One of the state machine's keyspaces (a column family in RocksDB). Keys sort bytewise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Keyspace {
    /// Current state: user key → record.
    Latest = 0,
    /// All changes in order: revision, sub-revision → change.
    History = 1,
    /// Per-key change index: user key, revision, sub-revision → event type.
    Index = 2,
    /// Counters. Keys with the prefix `raft/` belong to the replication layer.
    Meta = 3,
    /// Request IDs and their results, for deduplication.
    Requests = 4,
    /// Leases, and which keys are attached to them.
    Leases = 5,
}

impl Keyspace {
    pub const COUNT: usize = 6;
    /// All keyspaces, in discriminant order.
    pub const ALL: [Self; Self::COUNT] =
        [Self::Latest, Self::History, Self::Index, Self::Meta, Self::Requests, Self::Leases];

    /// A short lower-case name, for column families and files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Latest => "latest",
            Self::History => "history",
            Self::Index => "index",
            Self::Meta => "meta",
            Self::Requests => "requests",
            Self::Leases => "leases",
        }
    }
}

/// Key order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

/// A storage failure or corrupt data. The process must stop, or its state machine would diverge
/// from the other replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("storage: {0}")]
pub struct BackendError(String);

impl BackendError {
    pub fn new(text: impl Display) -> Self {
        Self(text.to_string())
    }
}

impl From<BackendError> for StoreError {
    fn from(error: BackendError) -> Self {
        Self::Internal(error.to_string())
    }
}

/// Keyspace, key and new value (`None` deletes the key).
pub type Write = (Keyspace, Bytes, Option<Bytes>);

/// Writes that are applied atomically. If a key occurs twice in a keyspace, the later write wins.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub ops: Vec<Write>,
}

/// Ordered keyspaces with snapshot reads and atomic write batches.
pub trait Backend: Send + Sync + 'static {
    /// A consistent snapshot of all keyspaces.
    type View<'a>: View
    where
        Self: 'a;

    /// Takes a snapshot. Drop it soon: an implementation may block writers while it exists.
    fn view(&self) -> Self::View<'_>;

    /// Reads the current value of a key. Override this if it can be done more cheaply than with a
    /// snapshot.
    ///
    /// # Errors
    /// If the storage fails.
    fn get(&self, space: Keyspace, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        self.view().get(space, key)
    }

    /// Applies a batch atomically.
    ///
    /// # Errors
    /// If the storage fails. No part of the batch may then become visible.
    fn commit(&self, batch: Batch) -> Result<(), BackendError>;
}

/// Called with each key and value of a scan.
pub type Visit<'a> = &'a mut (dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a);

/// A consistent snapshot of a [`Backend`].
pub trait View {
    fn get(&self, space: Keyspace, key: &[u8]) -> Result<Option<Bytes>, BackendError>;

    /// Visits the keys of `[start, end)` (no `end`: up to the last key), in either direction,
    /// until `visit` breaks.
    ///
    /// # Errors
    /// If the storage fails.
    fn scan(
        &self,
        space: Keyspace,
        start: &[u8],
        end: Option<&[u8]>,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), BackendError>;
}
