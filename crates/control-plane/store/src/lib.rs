// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod backend;
mod batcher;
mod command;
mod error;
mod lessor;
pub mod machine;
mod memory;
pub mod metrics;
mod roster;
mod snapshot_file;
mod staging;
mod stall_history;
mod store;
mod types;
mod version;
mod watch;
mod watcher_index;

pub use backend::{Backend, BackendError, Batch, Direction, Keyspace, View, Visit, Write};
pub use batcher::{BATCH_STALL_TIMEOUT, Batcher, Fit, Linger, Next};
pub use command::*;
pub use error::StoreError;
pub use lessor::{LeaseChange, Lessor, NotLeading, Revocation, grant_lease};
pub use machine::{
    Compaction, Entry, Restart, SKIPPED_REVISIONS, SnapshotHeader, StateHash, StateMachine, Sweep,
    check_command, check_known, drop_reads, needs_space, reads_only, scan_snapshot_file, scrub,
    single_operations, verify_snapshot_file,
};
pub use memory::{MemoryBackend, MemoryStore, MemoryView};
pub use roster::Roster;
pub use snapshot_file::read_snapshot_file;
pub use staging::{RestoreRequest, STAGING_PREFIX, StagedChange, StagedChanges};
pub use stall_history::StallHistory;
pub use store::*;
pub use types::*;
pub use version::{
    ClusterInfo, ClusterVersion, Feature, NEWEST_VERSION, OLDEST_VERSION, SERVING_VERSION, too_new,
};
pub use watch::{EncodedEvent, History, WatchBatch, WatchHub, Watcher};
pub use watcher_index::Notifier;

/// Minimum number of request IDs (see [`Command::request_id`]) kept for deduplication.
pub const REQUEST_IDS_KEPT: usize = 4096;
/// Minimum time that a request ID is kept: far longer than any caller retries.
pub const REQUEST_ID_AGE_MS: u64 = 30_000;
/// Bytes that a transaction's ranges may read before its remaining ranges are skipped.
pub const MAX_TXN_READ_BYTES: usize = 64 << 20;
/// Largest encoded command, in bytes (etcd's default request limit).
pub const MAX_COMMAND_BYTES: usize = 1536 * 1024;
/// Maximum lease TTL in seconds (etcd's limit, 285 years).
pub const MAX_LEASE_TTL: i64 = 9_000_000_000;
/// Maximum transaction nesting depth. Each level is two protobuf messages deep, `prost`'s recursion
/// limit is 100, and every member must be able to decode the log.
pub const MAX_TXN_DEPTH: usize = 32;
/// Maximum operations per transaction, including nested ones (etcd's default).
pub const MAX_TXN_OPS: usize = 128;
/// Maximum transactions per batch.
pub const MAX_BATCH: usize = 256;
