//! Raft state machine: openraft's `RaftStateMachine` over `quorate_store`'s MVCC store on RocksDB.

mod applier;
mod apply_batch;
mod backend;
mod meta;
mod snapshot;
mod sst_loader;
mod verify;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use quorate_host::blocking_io;
use quorate_store::{
    Backend as _, BackendError, CommandResult, StateHash, StateMachine, StoreError,
};
use rocksdb::Cache;
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::RaftStoreError;
use crate::failpoint::{self, Defect};
use crate::fatal::Fatal;
use crate::metrics::Metrics;
use crate::raft::types::{LogId, Membership, Payload, SnapshotMeta, StoredMembership, TypeConfig};
use applier::Applier;
use apply_batch::{ApplyBatch, payload_bytes};
pub(crate) use backend::{RocksBackend, Sink};
pub(crate) use meta::{APPLIED, MEMBERSHIP, StateMeta};
pub(crate) use snapshot::{
    Digest, ReceivedFile, SnapshotData, Snapshots, snapshot_header, snapshot_meta,
};
pub(crate) use verify::{Depth, verify_snapshots, verify_state};

/// Maximum number of entries applied in one batch.
const GROUP_ENTRIES: usize = 512;
/// Command bytes at which an apply batch is full.
const GROUP_BYTES: usize = 4 << 20;
/// A batch of at least this many bytes is both decoded and applied off the Raft thread.
const MIN_BYTES_TO_OFFLOAD: usize = 8 << 10;
/// Events kept in memory for watchers.
const RING_EVENTS: usize = 16_384;
/// Maximum number of snapshot file chunks buffered for the reader.
const SNAPSHOT_QUEUE_CHUNKS: usize = 4;

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The last applied entry. Published only once its data is readable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    pub term: u64,
    /// The entry's index plus one; 0 if nothing has been applied.
    pub next_index: u64,
}

impl From<Option<LogId>> for Applied {
    fn from(id: Option<LogId>) -> Self {
        id.map_or_else(Self::default, |id| Self {
            term: id.leader_id.term,
            next_index: id.index + 1,
        })
    }
}

/// The applied state, shared by openraft's state machine and by readers.
pub(crate) struct State {
    pub machine: StateMachine<RocksBackend>,
    pub backend: Arc<RocksBackend>,
    pub snapshots: Snapshots,
    applied: watch::Sender<Applied>,
    meta: Mutex<StateMeta>,
    position: Mutex<(Option<LogId>, StateHash)>,
    applier: Applier,
    pub metrics: Arc<Metrics>,
    /// Whether this member's CORRUPT alarm is active. If so, it refuses requests and avoids
    /// leadership.
    pub corrupt: Arc<AtomicBool>,
    fatal: Fatal,
}

impl State {
    /// Opens or creates the state in `directory`, with its snapshots in `snapshots`.
    pub(crate) fn open(
        directory: &Path,
        snapshots: &Path,
        cache: &Cache,
        metrics: Arc<Metrics>,
        fatal: Fatal,
    ) -> Result<Arc<Self>, RaftStoreError> {
        let mut backend = RocksBackend::open(directory, cache)?;
        backend.fatal = fatal.clone();
        let backend = Arc::new(backend);
        let damaged = |reason: String| RaftStoreError::Damaged { path: directory.into(), reason };
        let machine = StateMachine::open(Arc::clone(&backend), RING_EVENTS)
            .map_err(|error| damaged(error.to_string()))?;
        let meta = StateMeta::load(&backend.view()).map_err(|error| damaged(error.to_string()))?;
        Ok(Arc::new(Self {
            position: Mutex::new((meta.applied, machine.content())),
            machine,
            snapshots: Snapshots::open(snapshots)?,
            applied: watch::Sender::new(meta.applied.into()),
            meta: Mutex::new(meta),
            applier: Applier::start().map_err(|error| {
                RaftStoreError::io("cannot start a thread for", directory, error)
            })?,
            backend,
            metrics,
            corrupt: Arc::default(),
            fatal,
        }))
    }

    pub(crate) fn membership(&self) -> Membership {
        self.meta.lock().membership.membership().clone()
    }

    /// The last applied entry, and the state's hash after exactly that entry.
    pub(crate) fn position(&self) -> (Option<LogId>, StateHash) {
        *self.position.lock()
    }

    fn publish(&self, meta: StateMeta) {
        let applied = meta.applied;
        *self.meta.lock() = meta;
        *self.position.lock() = (applied, self.machine.content());
        self.applied.send_replace(applied.into());
    }

    /// The log index of the last applied membership.
    pub(crate) fn membership_index(&self) -> u64 {
        self.meta.lock().membership.log_id().map_or(0, |id| id.index)
    }

    /// Streams the entire applied state as a snapshot file.
    pub(crate) async fn image(self: &Arc<Self>) -> Result<quorate_store::Snapshot, StoreError> {
        let (sender, chunks) = mpsc::channel(SNAPSHOT_QUEUE_CHUNKS);
        let (begin, begun) = oneshot::channel();
        let state = Arc::clone(self);
        // The task exits early if the reader drops the stream.
        quorate_host::spawn_blocking(move || {
            let send = |chunk| quorate_host::blocking_send(&sender, Ok(chunk)).is_ok();
            let begin = |revision| {
                let _ = begin.send(revision);
            };
            if let Err(error) = state.machine.image(begin, send) {
                let _ = quorate_host::blocking_send(&sender, Err(error.into()));
            }
        });
        let failed = |_| StoreError::Internal("failed to read the state".into());
        let revision = begun.await.map_err(failed)?;
        Ok(quorate_store::Snapshot { revision, bytes: self.backend.live_bytes(), chunks })
    }

    pub(crate) fn applied(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    /// The index of the first unapplied entry.
    pub(crate) fn next_index(&self) -> u64 {
        self.applied.borrow().next_index
    }

    pub(crate) async fn wait_applied(&self, index: u64) {
        let mut applied = self.applied.subscribe();
        // Cannot fail: `self` owns the sender.
        let _ = applied.wait_for(|applied| applied.next_index > index).await;
    }

    /// Applies a small batch on this thread, and a large or slow one on the apply thread.
    async fn apply(
        self: &Arc<Self>,
        items: Vec<EntryResponder<TypeConfig>>,
        bytes: usize,
    ) -> io::Result<()> {
        let state = Arc::clone(self);
        if bytes >= MIN_BYTES_TO_OFFLOAD {
            return self.applier.run(move || state.apply_group(ApplyBatch::decode(items)?)).await;
        }
        let group = ApplyBatch::decode(items)?;
        if group.may_take_long() {
            return self.applier.run(move || state.apply_group(group)).await;
        }
        self.apply_group(group)
    }

    /// Waits for any batch still running on the apply thread, even if Raft has stopped waiting for
    /// it.
    pub(crate) async fn settle(&self) {
        // An error means that the thread has exited, so no batch is running.
        let _ = self.applier.run(|| Ok(())).await;
    }

    fn apply_group(&self, group: ApplyBatch) -> io::Result<()> {
        let ApplyBatch { items, mut entries, counts } = group;
        let Some((last, _)) = items.last() else { return Ok(()) };
        let mut meta = self.meta.lock().clone();
        assert_apply_order(meta.applied, &items);
        meta.applied = Some(last.log_id);
        let mut membership_changed = false;
        for (entry, _) in &items {
            if let Payload::Membership(membership) = &entry.payload {
                let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
                meta.membership = Arc::new(stored);
                membership_changed = true;
            }
        }
        let changes = meta.changes(membership_changed);
        let fences: Vec<u64> = entries.iter().map(fence).collect();
        if Defect::IgnoreFence.is_present() {
            entries.iter_mut().filter_map(|e| e.command.as_mut()).for_each(|c| c.fence = 0);
        }
        let before = self.machine.revision();
        let begin = Instant::now();
        failpoint::pass("apply-before-commit");
        let results = self.machine.apply(&entries, changes).map_err(io::Error::other)?;
        failpoint::pass("apply-after-commit");
        assert_eq!(
            results.len(),
            counts.iter().sum::<usize>(),
            "each applied command must have one result, or clients get each other's results"
        );
        self.metrics.apply.observe(begin.elapsed());
        trace_fences(&entries, &fences, &results, before);
        self.publish(meta);
        let mut results = results.into_iter();
        for ((_, responder), count) in items.into_iter().zip(counts) {
            let results = results.by_ref().take(count).collect();
            if let Some(responder) = responder {
                ApplyResponder::send(responder, results);
            }
        }
        Ok(())
    }

    /// Rewrites all files to drop deleted data, and rebuilds the snapshot, whose hard links would
    /// retain the old files. Blocks the calling thread.
    pub(crate) fn defragment(&self) -> Result<(), StoreError> {
        self.backend.compact_files()?;
        self.snapshots.renew(&self.backend).map_err(|error| StoreError::Internal(error.to_string()))
    }

    fn install(&self, meta: &SnapshotMeta, snapshot: &SnapshotData) -> io::Result<()> {
        let begin = Instant::now();
        let swap = || snapshot.install(&self.backend, meta).map_err(BackendError::new);
        self.machine.replace(swap).map_err(io::Error::other)?;
        self.metrics.snapshot_install.observe(begin.elapsed());
        self.publish(StateMeta::load(&self.backend.view())?);
        // The snapshot arrived as records, so build a local checkpoint that can be sent to other
        // members.
        self.snapshots.build(&self.backend)?;
        Ok(())
    }

    /// Signals a fatal error, after which `apply` must not continue.
    fn fatal(&self, what: &str, error: io::Error) -> io::Error {
        self.fatal.signal(format!("{what}: {error}"));
        error
    }
}

/// Gaps are not asserted: openraft's storage suite applies them.
fn assert_apply_order(applied: Option<LogId>, items: &[EntryResponder<TypeConfig>]) {
    let mut previous = applied.map(|id| id.index);
    for (entry, _) in items {
        let index = entry.log_id.index;
        assert!(
            previous < Some(index),
            "log entries must be applied once and in order: {index} follows {previous:?}"
        );
        previous = Some(index);
    }
}

fn fence(entry: &quorate_store::Entry) -> u64 {
    entry.command.as_ref().map_or(0, |command| command.fence)
}

/// Logs whether each fenced command took effect. The chaos harness uses this to check that writes
/// from deposed leaders never do.
fn trace_fences(
    entries: &[quorate_store::Entry],
    fences: &[u64],
    results: &[CommandResult],
    mut revision: u64,
) {
    for ((entry, fence), result) in entries.iter().zip(fences).zip(results) {
        // A retried request returns its original result, which has an older revision.
        let effective = result.rejection.is_none() && result.revision > revision;
        revision = revision.max(result.revision);
        if *fence != 0 {
            tracing::debug!(
                target: "quorate_raftstore::fence",
                decided_in = fence,
                committed_in = entry.term,
                index = entry.index,
                effective,
                "applied a fenced command"
            );
        }
    }
}

/// The state machine handle that openraft owns.
#[derive(Clone)]
pub(crate) struct ReplicatedState(pub Arc<State>);

impl RaftStateMachine<TypeConfig> for ReplicatedState {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let meta = self.0.meta.lock();
        Ok((meta.applied, StoredMembership::clone(&meta.membership)))
    }

    /// Applies all ready entries as one batch, up to the batch limits.
    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let mut items = vec![item?];
            let mut bytes = payload_bytes(&items[0].0);
            while items.len() < GROUP_ENTRIES && bytes < GROUP_BYTES {
                let Some(Some(item)) = entries.next().now_or_never() else { break };
                let item = item?;
                bytes += payload_bytes(&item.0);
                items.push(item);
            }
            let applied = self.0.apply(items, bytes).await;
            applied.map_err(|error| self.0.fatal("failed to apply the log", error))?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let (state, meta) = (Arc::clone(&self.0), meta.clone());
        blocking_io(move || state.install(&meta, &snapshot))
            .await
            .map_err(|error| self.0.fatal("failed to install a snapshot", error))
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let current = self.0.snapshots.current();
        Ok(current.map(|(meta, dir)| Snapshot { meta, snapshot: SnapshotData::Checkpoint(dir) }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for ReplicatedState {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let state = Arc::clone(&self.0);
        let build = move || {
            let begin = Instant::now();
            let built = state.snapshots.build(&state.backend)?;
            state.metrics.snapshot_build.observe(begin.elapsed());
            Ok(built)
        };
        let (meta, dir) = blocking_io(build)
            .await
            .map_err(|error| self.0.fatal("failed to build a snapshot", error))?;
        Ok(Snapshot { meta, snapshot: SnapshotData::Checkpoint(dir) })
    }
}

// Compile-time check that Raft's result type is the store's own, since results are sent between
// masters.
const _: fn(Vec<CommandResult>) -> <TypeConfig as openraft::RaftTypeConfig>::R = |result| result;
