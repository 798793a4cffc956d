//! Raft log writer thread: drains its queue into one write batch, fsyncs once, and only then
//! reports the writes as durable.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use openraft::storage::IOFlushed;
use prost::Message as _;
use rocksdb::{WriteBatch, WriteOptions};
use tokio::sync::mpsc;

use super::{Shared, keys};
use crate::failpoint::{self, Defect};
use crate::fatal::Fatal;
use crate::raft::codec;
use crate::raft::types::TypeConfig;

/// Size in bytes at which a batch is full.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum number of jobs in a batch.
const BATCH_JOBS: usize = 1024;

/// Delay between acknowledgement and write under [`Defect::EarlyAcknowledgement`].
const DEFECT_DELAY: std::time::Duration = std::time::Duration::from_millis(150);

/// A log change, and the callback to invoke once it is durable.
pub(super) struct Job {
    pub change: Change,
    pub done: IOFlushed<TypeConfig>,
}

pub(super) enum Change {
    /// An encoded vote.
    Vote(Vec<u8>),
    /// Encoded entries with their indexes; the ticket tells the tail what is durable.
    Append { entries: Vec<(u64, Vec<u8>)>, ticket: u64 },
    /// Remove `first` and everything after it.
    Truncate { first: u64 },
    /// Remove entries up to and including `last`, and store `purged`, its encoded log ID.
    Purge { last: u64, purged: Vec<u8> },
}

impl Change {
    /// Adds the change to the batch. Changes are added in queue order, so later ones override
    /// earlier ones.
    fn put(&self, batch: &mut WriteBatch) {
        match self {
            Self::Vote(vote) => batch.put(keys::VOTE, vote),
            Self::Append { entries, .. } => {
                for (index, entry) in entries {
                    batch.put(keys::entry(*index), entry);
                }
            }
            Self::Truncate { first } => {
                batch.delete_range(keys::entry(*first).as_slice(), &keys::AFTER_ENTRIES);
            }
            Self::Purge { last, purged } => {
                batch.put(keys::PURGED, purged);
                batch.delete_range(keys::entry(0), keys::entry(last + 1));
            }
        }
    }
}

/// Runs until the queue is closed or a write fails.
pub(super) fn run(shared: &Shared, mut jobs: mpsc::Receiver<Job>, fatal: &Fatal) {
    let mut group = Vec::new();
    while let Some(first) = quorate_host::blocking_recv(&mut jobs) {
        let mut batch = WriteBatch::default();
        first.change.put(&mut batch);
        group.push(first);
        while group.len() < BATCH_JOBS && batch.size_in_bytes() < BATCH_BYTES {
            let Ok(job) = jobs.try_recv() else { break };
            job.change.put(&mut batch);
            group.push(job);
        }
        put_committed(shared, &mut batch);
        let (before, after) = failpoints(&group);
        if Defect::EarlyAcknowledgement.is_present() {
            report(shared, group.drain(..));
            quorate_host::sleep(DEFECT_DELAY);
        }
        let begin = Instant::now();
        failpoint::pass(before);
        match write(shared, batch) {
            Ok(()) => {
                failpoint::pass(after);
                shared.metrics.log_sync.observe(begin.elapsed());
                shared.metrics.log_groups.inc();
                report(shared, group.drain(..));
            }
            Err(error) => return fail(group, jobs, fatal, &error),
        }
    }
    let mut batch = WriteBatch::default();
    if put_committed(shared, &mut batch)
        && let Err(error) = write(shared, batch)
    {
        tracing::warn!(%error, "failed to save the commit index; the next start replays more");
    }
}

/// The failpoint names for before and after the fsync, chosen by the batch's first change.
fn failpoints(group: &[Job]) -> (&'static str, &'static str) {
    match group.first().map(|job| &job.change) {
        Some(Change::Vote(_)) => ("vote-before-sync", "vote-after-sync"),
        Some(Change::Purge { .. }) => ("purge-before-sync", "purge-after-sync"),
        Some(Change::Truncate { .. }) => ("truncate-before-sync", "truncate-after-sync"),
        Some(Change::Append { .. }) | None => ("append-before-sync", "append-after-sync"),
    }
}

fn write(shared: &Shared, batch: WriteBatch) -> io::Result<()> {
    #[cfg(test)]
    if shared.broken.load(Relaxed) {
        return Err(io::Error::other("a broken disk"));
    }
    let sync = !Defect::SkipSync.is_present();
    let mut options = WriteOptions::default();
    options.set_sync(sync);
    shared.write_steps.fetch_add(1, Relaxed);
    let mut written = shared.db.write_opt(batch, &options).map_err(io::Error::other);
    if sync && written.is_ok() {
        written = quorate_host::synced(shared.db.path());
    }
    shared.write_steps.fetch_add(1, Relaxed);
    written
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
