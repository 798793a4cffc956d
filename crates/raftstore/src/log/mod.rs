//! Raft log storage: openraft's `RaftLogStorage` (entries and the vote) on a dedicated RocksDB.
//!
//! Invariant: a write that was reported as complete survives a machine crash. A single thread
//! ([`writer`]) writes everything queued as one batch and syncs it, together with the [`extent`].

mod extent;
mod keys;
mod promise;
mod sizes;
mod stored;
mod tail;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use futures::Stream;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt as _;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_store::Term;
use rocksdb::{Cache, DB, Direction, IteratorMode};
use tokio::sync::{mpsc, watch};

use crate::disk::rocks::{self, Sizes};
use crate::error::RaftStoreError;
use crate::fatal::Fatal;
use crate::metrics::Metrics;
use crate::raft::codec;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};
pub(crate) use extent::extent_path;
pub(crate) use promise::{Promise, unbounded};
pub(crate) use stored::{StoredLog, keep_promises};
use tail::Tail;
use writer::{Change, Job, Writer};

/// Maximum number of jobs queued for the writer.
const QUEUE_CAPACITY: usize = 4096;
/// Bytes of recent entries kept in memory for replication and apply.
const TAIL_BYTES: usize = 2 << 20;
/// Bytes after which a limited read stops.
const READ_BYTES: usize = 1 << 20;

const SIZES: Sizes = Sizes { write_buffer: 4 << 20, write_buffers: 3, wal: 64 << 20 };

/// State shared by the writer and all readers.
struct Shared {
    db: DB,
    tail: Mutex<Tail>,
    /// What this member may have acknowledged beyond the end of the synced log.
    doubt: watch::Sender<Option<Promise>>,
    metrics: Arc<Metrics>,
    /// Incremented before and after each write, so it is odd during one.
    write_steps: std::sync::atomic::AtomicU64,
    /// Makes the next write fail.
    #[cfg(test)]
    broken: std::sync::atomic::AtomicBool,
}

/// The Raft log's write handle, owned by openraft.
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    queue: mpsc::Sender<Job>,
}

#[derive(Clone)]
pub(crate) struct LogReader {
    shared: Arc<Shared>,
}

/// A handle for giving up entries that are in doubt. It does not keep the log open.
#[derive(Clone)]
pub(crate) struct DoubtWriter(mpsc::WeakSender<Job>);

impl DoubtWriter {
    /// Records that nothing after `last` was committed.
    pub(crate) async fn lower(&self, last: Option<LogId>) -> io::Result<()> {
        write(&self.0.upgrade().ok_or_else(stopped)?, Change::LowerDoubt(last)).await
    }
}

/// Handle of the writer thread, which exits when the [`LogStore`] is dropped.
pub(crate) struct WriterThread(quorate_host::Thread);

impl WriterThread {
    /// Waits until all queued writes are on disk and the thread has exited.
    pub(crate) fn join(self) {
        if self.0.join().is_err() {
            tracing::error!("the log writer panicked");
        }
    }
}

impl LogStore {
    /// Opens or creates the log in `directory`. Whatever it has lost becomes its doubt; call
    /// [`StoredLog::verify`] first to leave a damaged log as it is.
    pub(crate) fn open(
        directory: &Path,
        cache: &Cache,
        metrics: Arc<Metrics>,
        fatal: Fatal,
    ) -> Result<(Self, WriterThread), RaftStoreError> {
        let database = |error| RaftStoreError::database(directory, error);
        let options = rocks::database_options(&SIZES, rocks::family_options(&SIZES, cache, false));
        rocks::prepare(directory)?;
        let db = DB::open(&options, directory).map_err(database)?;
        let failed = |error| RaftStoreError::io("cannot open the log in", directory, error);
        let (stored, extent) = StoredLog::adopt(&db).map_err(failed)?;
        let shared = Arc::new(Shared {
            db,
            tail: Mutex::new(Tail::new(TAIL_BYTES, &stored)),
            doubt: watch::Sender::new(stored.doubt),
            metrics,
            write_steps: 0.into(),
            #[cfg(test)]
            broken: std::sync::atomic::AtomicBool::new(false),
        });
        let (queue, jobs) = mpsc::channel(QUEUE_CAPACITY);
        let writer = Writer::open(Arc::clone(&shared), &stored, extent).map_err(failed)?;
        let write = move || writer.run(jobs, &fatal);
        let thread = quorate_host::spawn_thread("raft-log-writer", write).map_err(|error| {
            RaftStoreError::io("cannot start the log writer thread for", directory, error)
        })?;
        Ok((Self { shared, queue }, WriterThread(thread)))
    }

    /// Whether no vote or entry has ever been written.
    pub(crate) fn is_pristine(&self) -> bool {
        let tail = self.shared.tail.lock();
        tail.vote.is_none() && tail.last().is_none() && self.shared.doubt.borrow().is_none()
    }

    /// The index of the next entry to be appended.
    #[cfg(test)]
    pub(crate) fn next_index(&self) -> u64 {
        self.shared.tail.lock().last().map_or(0, |last| last.index + 1)
    }

    /// The term of the persisted vote, or 0 if there is none.
    pub(crate) fn term(&self) -> Term {
        self.reader().term()
    }

    pub(crate) fn reader(&self) -> LogReader {
        LogReader { shared: Arc::clone(&self.shared) }
    }

    pub(crate) fn doubt_writer(&self) -> DoubtWriter {
        DoubtWriter(self.queue.downgrade())
    }
}

fn stopped() -> io::Error {
    io::Error::other("the log writer has stopped")
}

/// Queues a change and waits until it is on disk.
async fn write(queue: &mpsc::Sender<Job>, change: Change) -> io::Result<()> {
    let (done, result) = TypeConfig::oneshot();
    queue.send(Job { change, done: IOFlushed::signal(done) }).await.map_err(|_| stopped())?;
    result.await.map_err(|_| stopped())?
}

impl LogReader {
    /// The term of the persisted vote, or 0 if there is none.
    pub(crate) fn term(&self) -> Term {
        self.shared.tail.lock().vote.map_or(0, |vote| vote.leader_id.term)
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.shared.tail.lock().last()
    }

    pub(crate) fn doubt(&self) -> watch::Receiver<Option<Promise>> {
        self.shared.doubt.subscribe()
    }

    /// Keeps RocksDB from deleting files until the result is dropped.
    pub(crate) fn keep_files(&self) -> Result<impl Sized, RaftStoreError> {
        rocks::KeptFiles::of(&self.shared.db)
    }

    /// An ID for the disk write in progress, if any.
    pub(crate) fn write_in_progress(&self) -> Option<u64> {
        let steps = self.shared.write_steps.load(std::sync::atomic::Ordering::Relaxed);
        (steps % 2 == 1).then_some(steps)
    }

    /// Approximate size in bytes of the entries after `index`.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        self.shared.tail.lock().sizes.after(index)
    }

    /// The first index of a log suffix of `bytes` bytes or slightly more; `None` if the log is
    /// smaller.
    pub(crate) fn first_of_last(&self, bytes: u64) -> Option<u64> {
        self.shared.tail.lock().sizes.first_of_last(bytes)
    }

    /// Rewrites all files without the purged entries. The flush also deletes the WAL. Blocking.
    pub(crate) fn compact_files(&self) -> io::Result<()> {
        let db = &self.shared.db;
        db.flush().map_err(io::Error::other)?;
        db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &rocks::full_compaction());
        Ok(())
    }

    /// Reads entries in `[start, end)`, up to about `bytes`. Returns at least one if any exists.
    fn read(&self, start: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let (range, cached) = {
            let tail = self.shared.tail.lock();
            let range = tail.clamp(start, end);
            let cached = tail.read(range.clone(), bytes);
            (range, cached)
        };
        let cached_first = cached.first().map_or(range.end, |entry| entry.log_id.index);
        if range.start >= cached_first {
            return Ok(cached);
        }
        let mut entries = self.read_disk(range.start, cached_first, bytes)?;
        // Append the cached entries only if they are contiguous with those from disk. If the disk
        // had none, the log starts with the cached entries.
        let complete = entries.last().is_none_or(|entry| entry.log_id.index + 1 == cached_first);
        if complete && (entries.is_empty() || bytes == usize::MAX) {
            entries.extend(cached);
        }
        Ok(entries)
    }

    fn read_disk(&self, start: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut size = 0;
        let from = keys::entry(start);
        for item in self.shared.db.iterator(IteratorMode::From(&from, Direction::Forward)) {
            let (key, value) = item.map_err(io::Error::other)?;
            let Some(index) = keys::index(&key).filter(|index| *index < end) else { break };
            if entries.last().is_some_and(|before| before.log_id.index + 1 != index) {
                let reason = format!("the log has a gap before index {index}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            size += value.len();
            entries.push(codec::decode_entry(value.into_vec().into())?);
            if size >= bytes {
                break;
            }
        }
        Ok(entries)
    }
}

/// Converts any index range to `[start, end)`.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // Read in chunks: after a restart the range may cover most of the log.
        let reader = self.clone();
        let (start, end) = bounds(&range);
        let pieces = futures::stream::try_unfold(start, move |next| {
            let piece =
                if next < end { reader.read(next, end, READ_BYTES) } else { Ok(Vec::new()) };
            let step = piece.map(|entries| {
                let after = entries.last().map(|entry| entry.log_id.index + 1);
                after.map(|after| (futures::stream::iter(entries.into_iter().map(Ok)), after))
            });
            std::future::ready(step)
        });
        futures::TryStreamExt::try_flatten(pieces)
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.tail.lock().vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, READ_BYTES)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let tail = self.shared.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged(), last_log_id: tail.last() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        write(&self.queue, Change::Vote(*vote)).await?;
        self.shared.tail.lock().vote = Some(*vote);
        Ok(())
    }

    /// Updates memory only; the writer persists the commit index with its next batch. After a crash
    /// it may be stale, which only lengthens the replay.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.shared.tail.lock().set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.tail.lock().committed())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        let ticket = {
            let mut tail = self.shared.tail.lock();
            let ticket = tail.ticket();
            for entry in entries {
                let bytes = codec::entry_to(&entry).encode_to_vec();
                let id = entry.log_id;
                tail.append(entry, bytes.len(), ticket)?;
                encoded.push((id, bytes));
            }
            ticket
        };
        let change = Change::Append { entries: encoded, ticket };
        self.queue.send(Job { change, done: callback }).await.map_err(|_| stopped())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.shared.tail.lock().truncate(last_log_id);
        write(&self.queue, Change::Truncate(last_log_id)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.shared.tail.lock().purge(log_id);
        write(&self.queue, Change::Purge(log_id)).await
    }
}

#[cfg(test)]
#[path = "log_test.rs"]
mod tests;
