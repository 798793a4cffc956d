//! MVCC state machine: the only code that modifies the store's state.
//!
//! [`StateMachine::apply`] is a pure function of the state and the log entries: no clock, no
//! randomness, no unordered map. The outcome does not depend on how entries are batched.

mod apply_batch;
mod apply_error;
mod check;
mod codec;
mod compact;
mod hash;
mod history;
mod instances;
mod leases;
mod overlay;
mod range;
mod record_cache;
mod requests;
mod restore;
mod state_hashes;
mod txn;
mod verify;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::MAX_TXN_READ_BYTES;
use crate::backend::{Backend, BackendError, Batch, Keyspace, Write};
use crate::command::{Alarm, Command, CommandKind, CommandResult};
use crate::error::StoreError;
use crate::lessor::Lessor;
use crate::snapshot_file::write_snapshot_file;
use crate::types::{HashKv, LeaseId, MemberId, RangeRequest, RangeResponse, Revision, TxnResponse};
use crate::version::ClusterInfo;
use crate::watch::WatchHub;

pub use apply_batch::Entry;
use apply_batch::{Applied, ApplyBatch};
pub use check::{check_command, check_known, needs_space, reads_only, single_operations};
use codec::Counters;
use compact::Sweeper;
pub use compact::{Compaction, Sweep};
pub use hash::scrub;
use history::{BackendHistory, Published};
use overlay::Overlay;
use record_cache::RecordCache;
pub use state_hashes::StateHash;
use state_hashes::StateHashes;
pub use txn::drop_reads;
pub use verify::{SnapshotHeader, scan_snapshot_file, verify_snapshot_file};

/// Revision bump at a [`Restart`], large enough to pass any revision that clients saw on members
/// that were further ahead. etcd's recovery guide suggests this value for `--bump-revision`.
pub const SKIPPED_REVISIONS: Revision = 1_000_000_000;

/// Why an existing state is used to bootstrap a new membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// The same cluster continues after losing quorum.
    Recover,
    /// A new cluster starts from a snapshot, with a new incarnation.
    Restore,
}

/// The store's state machine. It supports one applier, one sweeper and any number of readers
/// concurrently.
pub struct StateMachine<B: Backend> {
    backend: Arc<B>,
    published: Arc<Published>,
    hub: Arc<WatchHub>,
    lessor: Arc<Lessor>,
    alarms: watch::Sender<Vec<Alarm>>,
    cluster: watch::Sender<ClusterInfo>,
    contents: Mutex<StateHashes>,
    /// The committed counters. Locked while a batch is applied.
    counters: Mutex<Counters>,
    /// Holds only committed records between batches.
    recent: RecordCache,
    sweeper: Sweeper,
}

impl<B: Backend> StateMachine<B> {
    /// Opens the state in `backend`, which may be empty. The watch ring buffer holds
    /// `ring_capacity` events.
    ///
    /// # Errors
    /// If the storage fails or has a format that this binary does not know.
    pub fn open(backend: Arc<B>, ring_capacity: usize) -> Result<Self, BackendError> {
        let published = Arc::new(Published::default());
        let history = BackendHistory::new(backend.clone(), published.clone());
        let hub = Arc::new(WatchHub::new(Arc::new(history), ring_capacity));
        let machine = Self {
            backend,
            published,
            hub,
            lessor: Arc::default(),
            alarms: watch::Sender::default(),
            cluster: watch::Sender::default(),
            contents: Mutex::default(),
            counters: Mutex::default(),
            recent: RecordCache::default(),
            sweeper: Sweeper::default(),
        };
        machine.reload()?;
        Ok(machine)
    }

    /// Applies the entries and the `extra` writes in one atomic batch, then publishes the watch
    /// events. Returns one result per entry.
    ///
    /// # Errors
    /// If the storage fails or a command contains an unknown operation. Nothing was applied, and
    /// the process must stop.
    pub fn apply(
        &self,
        entries: &[Entry],
        extra: Vec<Write>,
    ) -> Result<Vec<CommandResult>, BackendError> {
        let mut counters = self.counters.lock();
        let committed = self.commit(counters.clone(), entries, extra);
        let (group, results) = committed.inspect_err(|_| self.recent.clear())?;
        let Applied { counters: after, events, leases, contents } = group;
        self.contents.lock().extend(contents);
        self.lessor.change(leases);
        self.publish_alarms(&after.alarms);
        self.sweeper.compacted(after.compact_revision);
        *counters = after;
        let mut kinds = entries.iter().filter_map(|entry| entry.command.as_ref()?.kind.as_ref());
        if kinds.any(|kind| matches!(kind, CommandKind::Register(_) | CommandKind::Upgrade(_))) {
            self.publish_cluster(&counters)?;
        }
        self.hub.publish(events);
        Ok(results)
    }

    fn commit(
        &self,
        counters: Counters,
        entries: &[Entry],
        extra: Vec<Write>,
    ) -> Result<(Applied, Vec<CommandResult>), BackendError> {
        let view = self.backend.view();
        let mut group = ApplyBatch::new(Overlay::of_applied(&view, &self.recent), counters);
        let mut results = Vec::with_capacity(entries.len());
        for entry in entries {
            results.push(group.apply(entry)?);
        }
        let (mut ops, applied) = group.finish();
        drop(view);
        ops.extend(extra);
        self.published.replace(|| {
            self.backend.commit(Batch { ops })?;
            Ok(applied.counters.read_point())
        })?;
        Ok((applied, results))
    }

    /// Reads a range.
    ///
    /// # Errors
    /// [`StoreError::Compacted`], [`StoreError::FutureRevision`], [`StoreError::Invalid`], or
    /// [`StoreError::Internal`] when the storage fails.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, StoreError> {
        check::check_range(request)?;
        // Skip the snapshot, for which RocksDB locks the database: a single-key read is atomic
        // anyway.
        let get = || self.backend.get(Keyspace::Latest, &request.range.key);
        if request.range.is_single()
            && request.revision == 0
            && let (record, Some(at)) = self.published.beside(get)
        {
            return Ok(range::single(request, record?, at)?);
        }
        let (view, at) = self.published.view(&*self.backend)?;
        Ok(range::range(&view, request, at)?)
    }

    /// Executes a read-only transaction (see [`reads_only`]) without a log entry.
    ///
    /// # Errors
    /// As [`StateMachine::range`]; [`StoreError::Invalid`] if the transaction can write.
    pub fn read(&self, command: &Command) -> Result<TxnResponse, StoreError> {
        let Some(CommandKind::Txn(request)) = command.kind.as_ref().filter(|_| reads_only(command))
        else {
            return Err(StoreError::Invalid("not a read-only transaction".into()));
        };
        let (view, at) = self.published.view(&*self.backend)?;
        let done = txn::execute(&mut Overlay::new(&view), request, at, MAX_TXN_READ_BYTES)?;
        if !done.response.is_complete() {
            return Err(StoreError::Invalid(format!(
                "the transaction's ranges read more than {} MiB; read large ranges in separate \
                 requests",
                MAX_TXN_READ_BYTES >> 20
            )));
        }
        Ok(done.response)
    }

    pub fn revision(&self) -> Revision {
        self.published.revision()
    }

    /// The compaction revision, which is the oldest readable revision.
    pub fn compact_revision(&self) -> Revision {
        self.published.compact_revision()
    }

    /// Subscribes to the compaction revision and the progress of the [`sweep`](Self::sweep).
    pub fn compaction(&self) -> watch::Receiver<Compaction> {
        self.sweeper.progress()
    }

    /// Deletes one batch of compacted records, which readers cannot observe. May run concurrently
    /// with `apply`. The owner must call it until it returns [`Sweep::Done`].
    ///
    /// # Errors
    /// If the storage fails.
    pub fn sweep(&self) -> Result<Sweep, BackendError> {
        self.sweeper.step(&*self.backend, &self.published)
    }

    pub fn lessor(&self) -> &Arc<Lessor> {
        &self.lessor
    }

    /// The registered instance ID of each member's data directory.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn instances(&self) -> Result<Vec<(MemberId, u64)>, BackendError> {
        instances::all(&self.backend.view())
    }

    /// The keys attached to a lease, in order.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, BackendError> {
        leases::keys(&self.backend.view(), id)
    }

    /// Subscribes to the active alarms, sorted.
    pub fn alarms(&self) -> watch::Receiver<Vec<Alarm>> {
        self.alarms.subscribe()
    }

    fn publish_alarms(&self, now: &[Alarm]) {
        self.alarms.send_if_modified(|alarms| {
            let changed = alarms != now;
            if changed {
                now.clone_into(alarms);
            }
            changed
        });
    }

    /// The cluster's version and incarnation.
    pub fn cluster(&self) -> ClusterInfo {
        *self.cluster.borrow()
    }

    /// Subscribes to the cluster's version and incarnation.
    pub fn watch_cluster(&self) -> watch::Receiver<ClusterInfo> {
        self.cluster.subscribe()
    }

    fn publish_cluster(&self, counters: &Counters) -> Result<(), BackendError> {
        let incarnation = instances::incarnation(&self.backend.view())?;
        let now = ClusterInfo { version: counters.version(), incarnation };
        self.cluster.send_if_modified(|cluster| std::mem::replace(cluster, now) != now);
        Ok(())
    }

    pub fn hub(&self) -> &Arc<WatchHub> {
        &self.hub
    }

    pub fn backend(&self) -> &Arc<B> {
        &self.backend
    }

    /// Reloads the counters after a snapshot has replaced the backend's content.
    ///
    /// # Errors
    /// As [`StateMachine::open`].
    pub fn reload(&self) -> Result<(), BackendError> {
        self.replace(|| Ok(()))
    }

    /// Like [`reload`](Self::reload), but `swap` replaces the content, so that readers never see
    /// the new content with the old counters.
    ///
    /// # Errors
    /// As [`StateMachine::open`], or if `swap` fails.
    pub fn replace(
        &self,
        swap: impl FnOnce() -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        let mut counters = self.counters.lock();
        self.sweeper.replace(|| {
            self.published.replace(|| {
                swap()?;
                self.recent.clear();
                let view = self.backend.view();
                *counters = Counters::load(&view)?;
                self.lessor.reset(leases::all(&view)?);
                Ok(counters.read_point())
            })?;
            Ok(counters.compact_revision)
        })?;
        self.contents
            .lock()
            .reset(StateHash { revision: counters.revision, content: counters.content });
        self.publish_alarms(&counters.alarms);
        self.hub.reset(counters.revision);
        self.publish_cluster(&counters)
    }

    /// Streams the state as a snapshot file (see [`crate::read_snapshot_file`]). `begin` receives
    /// the revision, then `send` receives the chunks until it returns false. A view is held
    /// throughout, so with an in-memory backend `send` must not block.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn image(
        &self,
        begin: impl FnOnce(Revision),
        send: impl FnMut(Bytes) -> bool,
    ) -> Result<(), BackendError> {
        let view = self.backend.view();
        begin(Counters::load(&view)?.revision);
        write_snapshot_file(&view, send)
    }

    /// A hash of the current records and the revision. Replicas at the same revision have the same
    /// hash.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn hash(&self) -> Result<u64, BackendError> {
        hash::present(&self.backend.view())
    }

    /// The current revision and its content hash, which `apply` maintains incrementally. Replicas
    /// at the same revision have the same hash.
    pub fn content(&self) -> StateHash {
        self.contents.lock().last()
    }

    /// The state hash after a recently applied log entry.
    pub fn hash_at_index(&self, index: u64) -> Option<StateHash> {
        self.contents.lock().at(index)
    }

    /// Prepares the state for a new membership: clears alarms and registrations, and writes `extra`
    /// in the same batch. Bumps the revision by [`SKIPPED_REVISIONS`] and compacts up to it, so
    /// that clients that saw a later revision elsewhere relist.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn restart(&self, why: Restart, extra: Vec<Write>) -> Result<(), BackendError> {
        self.replace(|| {
            let mut ops = {
                let view = self.backend.view();
                let (mut counters, mut state) = (Counters::load(&view)?, Overlay::new(&view));
                counters.alarms.clear();
                let revision = counters.revision + SKIPPED_REVISIONS;
                counters.revision = revision;
                let refused = |rejection| BackendError::new(StoreError::from(rejection));
                compact::begin(&mut counters, revision).map_err(refused)?;
                if why == Restart::Restore {
                    instances::forget_incarnation(&mut state);
                }
                counters.save(&mut state);
                instances::forget(&mut state)?;
                state.into_ops()
            };
            ops.extend(extra);
            self.backend.commit(Batch { ops })
        })
    }

    /// Hashes everything that can be read or watched at `revision` (0: the current one). Replicas
    /// with the same compaction revision get the same hash, regardless of sweep progress. Scans the
    /// whole history, so keep it off the request path.
    ///
    /// # Errors
    /// As [`StateMachine::range`].
    pub fn hash_kv(&self, revision: Revision) -> Result<HashKv, StoreError> {
        let (view, at) = self.published.view(&*self.backend)?;
        at.check(revision)?;
        let revision = if revision == 0 { at.revision } else { revision };
        let hash = hash::history(&view, revision, at.compact_revision)?;
        Ok(HashKv { hash, compact_revision: at.compact_revision, revision })
    }
}

#[cfg(test)]
mod leases_test;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod restore_test;
#[cfg(test)]
mod semantics_test;
#[cfg(test)]
mod version_test;
