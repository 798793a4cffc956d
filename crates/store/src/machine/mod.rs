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
use history::{BackendHistory, Published};
use overlay::Overlay;
use record_cache::RecordCache;
use state_hashes::StateHashes;
pub use txn::drop_reads;
pub use verify::{SnapshotHeader, scan_snapshot_file, verify_snapshot_file};

/// How far revisions jump at a [`Restart`]: beyond any that clients can have seen from members that
/// were further ahead. etcd's guide to recovery suggests this number for `--bump-revision`.
pub const SKIPPED_REVISIONS: Revision = 1_000_000_000;

/// Why a state is handed to new members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// The same cluster goes on after the loss of its quorum.
    Recover,
    /// A new cluster begins from a snapshot, and gets an incarnation of its own.
    Restore,
}

/// The store's state, and the only code that changes it. Shared by reference; one caller applies
/// at a time, one sweeps, any number read.
pub struct StateMachine<B: Backend> {
    backend: Arc<B>,
    published: Arc<Published>,
    hub: Arc<WatchHub>,
    lessor: Arc<Lessor>,
    alarms: watch::Sender<Vec<Alarm>>,
    cluster: watch::Sender<ClusterInfo>,
    contents: Mutex<StateHashes>,
    /// The counters as committed; locked while a group is applied.
    counters: Mutex<Counters>,
    /// As committed too, between two groups.
    recent: RecordCache,
    sweeper: Sweeper,
}

impl<B: Backend> StateMachine<B> {
    /// Opens the state in `backend`, which may be empty; the hub's ring holds `ring_capacity`
    /// events.
    ///
    /// # Errors
    /// When the storage fails or holds a format that this version does not know.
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

    /// Applies a group of entries in one atomic batch, `extra` included, then publishes their
    /// events. Returns one result per entry.
    ///
    /// # Errors
    /// When the storage fails, or a command holds an operation that this version does not know:
    /// nothing of the group was applied, and the process must stop.
    pub fn apply(
        &self,
        entries: &[Entry],
        extra: Vec<Write>,
    ) -> Result<Vec<CommandResult>, BackendError> {
        let mut counters = self.counters.lock();
        let committed = self.commit(counters.clone(), entries, extra);
        let (group, results) = committed.inspect_err(|_| self.recent.clear())?;
        let Applied { counters: after, events, leases, contents } = group;
        self.contents.lock().push(after.revision, contents);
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
        // To take a snapshot RocksDB locks the database, and one record is consistent by itself.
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

    /// Carries out a transaction that [`reads_only`], for which no entry is needed.
    ///
    /// # Errors
    /// As [`StateMachine::range`]; [`StoreError::Invalid`] for one that would change something.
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

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        self.published.revision()
    }

    /// The revision up to which history is compacted; it can itself still be read.
    pub fn compact_revision(&self) -> Revision {
        self.published.compact_revision()
    }

    /// The same, and whether anything is left to [`sweep`](Self::sweep).
    pub fn compaction(&self) -> watch::Receiver<Compaction> {
        self.sweeper.progress()
    }

    /// Removes a little of what is compacted, which changes no answer. May run beside `apply`; whoever
    /// owns the machine has to call it until it is done.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn sweep(&self) -> Result<Sweep, BackendError> {
        self.sweeper.step(&*self.backend, &self.published)
    }

    /// The leases, and on the leader the time they have left.
    pub fn lessor(&self) -> &Arc<Lessor> {
        &self.lessor
    }

    /// Which instance of each member's data has registered.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn instances(&self) -> Result<Vec<(MemberId, u64)>, BackendError> {
        instances::all(&self.backend.view())
    }

    /// The keys attached to a lease, in order.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, BackendError> {
        leases::keys(&self.backend.view(), id)
    }

    /// The alarms that are on, in order.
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

    /// The same, and its changes.
    pub fn watch_cluster(&self) -> watch::Receiver<ClusterInfo> {
        self.cluster.subscribe()
    }

    fn publish_cluster(&self, counters: &Counters) -> Result<(), BackendError> {
        let incarnation = instances::incarnation(&self.backend.view())?;
        let now = ClusterInfo { version: counters.version(), incarnation };
        self.cluster.send_if_modified(|cluster| std::mem::replace(cluster, now) != now);
        Ok(())
    }

    /// Where watchers are.
    pub fn hub(&self) -> &Arc<WatchHub> {
        &self.hub
    }

    /// The storage below.
    pub fn backend(&self) -> &Arc<B> {
        &self.backend
    }

    /// Reads the counters again after the backend's content was replaced by a snapshot.
    ///
    /// # Errors
    /// As [`StateMachine::open`].
    pub fn reload(&self) -> Result<(), BackendError> {
        self.replace(|| Ok(()))
    }

    /// The same, with `swap` replacing the content: readers never see the new content with the
    /// old counters.
    ///
    /// # Errors
    /// As [`StateMachine::open`], and what `swap` returns.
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
        self.contents.lock().reset(counters.revision, counters.content);
        self.publish_alarms(&counters.alarms);
        self.hub.reset(counters.revision);
        self.publish_cluster(&counters)
    }

    /// A complete image of the state: `begin` learns its revision, then `send` gets the chunks in
    /// order until it says no. Holds a view all the time, so for a backend in memory `send` must
    /// not wait. See [`crate::read_snapshot_file`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn image(
        &self,
        begin: impl FnOnce(Revision),
        send: impl FnMut(Bytes) -> bool,
    ) -> Result<(), BackendError> {
        let view = self.backend.view();
        begin(Counters::load(&view)?.revision);
        write_snapshot_file(&view, send)
    }

    /// A hash of the present keys and the revision, equal on all replicas at equal revisions.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn hash(&self) -> Result<u64, BackendError> {
        hash::present(&self.backend.view())
    }

    /// The present revision and the hash of the content at it, kept up to date while applying:
    /// replicas at one revision have the same one.
    pub fn content(&self) -> (Revision, u64) {
        self.contents.lock().last()
    }

    /// The same at a revision that was not long ago; `None` when that is forgotten or to come.
    pub fn content_at(&self, revision: Revision) -> Option<u64> {
        self.contents.lock().at(revision)
    }

    /// Hands the state to other members: alarms and registrations are forgotten, and `extra` is
    /// written with it. The revision jumps by [`SKIPPED_REVISIONS`] and the history counts as
    /// compacted up to there, so that whoever has seen a later revision elsewhere lists again.
    ///
    /// # Errors
    /// When the storage fails.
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

    /// Reads everything that is there now and compares it with the hash that was kept while it
    /// was applied: what differs was changed behind our back.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn scrub(&self) -> Result<bool, BackendError> {
        let view = self.backend.view();
        Ok(Counters::load(&view)?.content == hash::content(&view)?)
    }

    /// A hash of everything that can be read or watched at `revision` (0: the present one),
    /// equal on all replicas with the same compaction revision, however far each has come with
    /// removing what is compacted. Reads the whole history: for checks, not for requests.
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
