//! Raft log writer thread: drains its queue into one write batch, syncs it and the extent
//! concurrently, and only then reports the writes as durable.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use openraft::storage::IOFlushed;
use prost::Message as _;
use rocksdb::WriteBatch;
use tokio::sync::mpsc;

use super::extent::{Extent, ExtentFile};
use super::stored::put_doubt;
use super::{Promise, Shared, StoredLog, keys};
use crate::failpoint::{self, Defect};
use crate::fatal::Fatal;
use crate::raft::codec;
use crate::raft::types::{LogId, TypeConfig, Vote};

/// Size in bytes at which a batch is full.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_JOBS: usize = 1024;
/// Enough for an entry's key and lengths, or for the batch's header and the commit index.
const RECORD_OVERHEAD: usize = 64;

/// Delay between acknowledgement and write under [`Defect::EarlyAcknowledgement`].
const DEFECT_DELAY: std::time::Duration = std::time::Duration::from_millis(150);

/// A log change, and the callback to invoke once it is durable.
pub(super) struct Job {
    pub change: Change,
    pub done: IOFlushed<TypeConfig>,
}

pub(super) enum Change {
    Vote(Vote),
    /// Encoded entries with their IDs; the ticket tells the tail what is durable.
    Append {
        entries: Vec<(LogId, Vec<u8>)>,
        ticket: u64,
    },
    /// Remove everything after this entry.
    Truncate(Option<LogId>),
    /// Remove entries up to and including this one.
    Purge(LogId),
    /// Give up the entries in doubt after this one.
    LowerDoubt(Option<LogId>),
}

impl Change {
    /// The bytes of a batch with this change. A batch that has to grow copies its entries again.
    fn size(&self) -> usize {
        let Self::Append { entries, .. } = self else { return RECORD_OVERHEAD };
        entries.iter().map(|(_, entry)| entry.len() + RECORD_OVERHEAD).sum::<usize>()
            + RECORD_OVERHEAD
    }
}

pub(super) struct Writer {
    shared: Arc<Shared>,
    file: ExtentFile,
    /// Describes the log with the batch that is being built.
    extent: Extent,
    /// Unlike the extent's count, this includes that batch.
    truncations: u64,
}

impl Writer {
    /// Makes the extent file and the database agree. The file comes first, because the database then
    /// requires it.
    pub(super) fn open(shared: Arc<Shared>, log: &StoredLog, extent: Extent) -> io::Result<Self> {
        let db = &shared.db;
        extent.replace(db.path())?;
        db.write(log.metadata()).and_then(|()| db.flush_wal(true)).map_err(io::Error::other)?;
        if !log.is_adopted() {
            // Otherwise, losing the WAL with the extent would look like an older release's log.
            db.flush().map_err(io::Error::other)?;
        }
        let extent = Extent { sequence: db.latest_sequence_number(), ..extent };
        let file = ExtentFile::create(db.path(), &extent)?;
        quorate_host::synced(db.path())?;
        Ok(Self { shared, file, extent, truncations: extent.truncations })
    }

    /// Runs until the queue is closed or a write fails.
    pub(super) fn run(mut self, mut jobs: mpsc::Receiver<Job>, fatal: &Fatal) {
        let (shared, mut group) = (Arc::clone(&self.shared), Vec::new());
        while let Some(first) = quorate_host::blocking_recv(&mut jobs) {
            let mut batch = WriteBatch::with_capacity_bytes(first.change.size());
            self.put(&first.change, &mut batch);
            group.push(first);
            while group.len() < BATCH_JOBS && batch.size_in_bytes() < BATCH_BYTES {
                let Ok(job) = jobs.try_recv() else { break };
                self.put(&job.change, &mut batch);
                group.push(job);
            }
            put_committed(&shared, &mut batch);
            let (before, after) = failpoints(&group);
            if Defect::EarlyAcknowledgement.is_present() {
                report(&shared, group.drain(..));
                quorate_host::sleep(DEFECT_DELAY);
            }
            let begin = Instant::now();
            failpoint::pass(before);
            if let Err(error) = self.write(batch) {
                return fail(group, jobs, fatal, &error);
            }
            failpoint::pass(after);
            shared.metrics.log_sync.observe(begin.elapsed());
            shared.metrics.log_groups.inc();
            report(&shared, group.drain(..));
        }
        if let Err(error) = self.close(fatal.sign().is_some()) {
            tracing::warn!(%error, "failed to close the raft log cleanly");
        }
    }

    fn close(&mut self, is_damaged: bool) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        if put_committed(&self.shared, &mut batch) {
            self.write(batch)?;
        }
        if is_damaged {
            // The extent and the WAL can still be rewritten from memory.
            self.extent.replace(self.shared.db.path())?;
            self.shared.db.flush().map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Adds a change to the batch. Changes are added in queue order, so later ones override earlier
    /// ones.
    fn put(&mut self, change: &Change, batch: &mut WriteBatch) {
        let Extent { vote, promise, doubt, .. } = &mut self.extent;
        match change {
            Change::Vote(new) => {
                batch.put(keys::VOTE, codec::vote_to(new).encode_to_vec());
                *vote = Some(*new);
            }
            Change::Append { entries, .. } => {
                for (id, entry) in entries {
                    batch.put(keys::entry(id.index), entry);
                    promise.possible = Some(*id);
                }
            }
            Change::Truncate(last) => {
                let first = keys::entry(last.map_or(0, |id| id.index + 1));
                batch.delete_range(first.as_slice(), &keys::AFTER_ENTRIES);
                self.truncations += 1;
                batch.put(keys::TRUNCATIONS, self.truncations.encode_to_vec());
                *promise = promise.up_to(*last);
            }
            Change::Purge(last) => {
                batch.put(keys::PURGED, codec::log_id_to(*last).encode_to_vec());
                batch.delete_range(keys::entry(0), keys::entry(last.index + 1));
                promise.possible = promise.possible.max(Some(*last));
            }
            Change::LowerDoubt(last) => *doubt = doubt.map(|doubt| doubt.up_to(*last)),
        }
    }

    fn write(&mut self, mut batch: WriteBatch) -> io::Result<()> {
        #[cfg(test)]
        if self.shared.broken.load(Relaxed) {
            return Err(io::Error::other("a broken disk"));
        }
        let (last, had_doubt) = (self.extent.promise.possible, self.extent.doubt);
        if let Some(doubt) = had_doubt {
            self.extent.doubt = doubt.beyond(last);
            put_doubt(&mut batch, self.extent.doubt);
        }
        self.shared.write_steps.fetch_add(1, Relaxed);
        let written = self.write_and_sync(batch);
        self.shared.write_steps.fetch_add(1, Relaxed);
        written?;
        (self.extent.promise, self.extent.truncations) = (Promise::exactly(last), self.truncations);
        if had_doubt.is_some() {
            self.shared.doubt.send_replace(self.extent.doubt);
        }
        Ok(())
    }

    /// The WAL is written before the extent, so a killed process leaves nothing in doubt.
    fn write_and_sync(&mut self, batch: WriteBatch) -> io::Result<()> {
        let db = &self.shared.db;
        db.write(batch).map_err(io::Error::other)?;
        if Defect::SkipSync.is_present() {
            return Ok(());
        }
        self.extent.sequence = db.latest_sequence_number();
        self.file.commit(&self.extent, || db.flush_wal(true).map_err(io::Error::other))?;
        quorate_host::synced(db.path())
    }
}

/// The failpoint names for before and after the fsync, chosen by the batch's first change.
fn failpoints(group: &[Job]) -> (&'static str, &'static str) {
    match group.first().map(|job| &job.change) {
        Some(Change::Vote(_)) => ("vote-before-sync", "vote-after-sync"),
        Some(Change::Purge(_)) => ("purge-before-sync", "purge-after-sync"),
        Some(Change::Truncate(_)) => ("truncate-before-sync", "truncate-after-sync"),
        Some(Change::Append { .. } | Change::LowerDoubt(_)) | None => {
            ("append-before-sync", "append-after-sync")
        }
    }
}

fn put_committed(shared: &Shared, batch: &mut WriteBatch) -> bool {
    let committed = shared.tail.lock().take_committed();
    if let Some(committed) = committed {
        batch.put(keys::COMMITTED, codec::log_id_to(committed).encode_to_vec());
    }
    committed.is_some()
}

fn report(shared: &Shared, group: std::vec::Drain<'_, Job>) {
    let ticket = group.as_slice().iter().rev().find_map(|job| match job.change {
        Change::Append { ticket, .. } => Some(ticket),
        _ => None,
    });
    let entries = group.as_slice().iter().map(|job| match &job.change {
        Change::Append { entries, .. } => entries.len() as u64,
        _ => 0,
    });
    shared.metrics.log_entries.inc_by(entries.sum());
    if let Some(ticket) = ticket {
        shared.tail.lock().durable(ticket);
    }
    for job in group {
        job.done.io_completed(Ok(()));
    }
}

/// A failed write or fsync leaves the disk in an unknown state, and a retry could falsely report
/// data as durable. So the writer stops and the process must exit.
fn fail(group: Vec<Job>, jobs: mpsc::Receiver<Job>, fatal: &Fatal, error: &io::Error) {
    let reason = format!("failed to write the raft log: {error}");
    fatal.signal(reason.clone());
    for job in group {
        job.done.io_completed(Err(io::Error::other(reason.clone())));
    }
    drop(jobs);
}
