//! The log on disk, compared with its extent: what it holds, and what it may have lost.

use std::io;
use std::path::Path;

use prost::Message as _;
use quorate_proto::peer as pb;
use rocksdb::{DB, DBRecoveryMode, Direction, IteratorMode, ReadOptions, WriteBatch};

use super::extent::Extent;
use super::keys;
use super::promise::{Promise, unbounded};
use crate::disk::{files, rocks};
use crate::failpoint::Defect;
use crate::raft::codec;
use crate::raft::types::{LogId, Vote};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoredLog {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
    /// What the member may have acknowledged beyond `last`.
    pub doubt: Option<Promise>,
    pub(super) committed: Option<LogId>,
    /// `None` if only releases without an extent file have written the log.
    truncations: Option<u64>,
    sequence: u64,
}

impl StoredLog {
    fn load(db: &DB) -> io::Result<Self> {
        let get = |key| db.get(key).map_err(io::Error::other);
        let id = |key| io::Result::Ok(get(key)?.map(|id| codec::decode_log_id(&id)).transpose()?);
        let mut newest = db.iterator(IteratorMode::From(&keys::AFTER_ENTRIES, Direction::Reverse));
        let last = match newest.next().transpose().map_err(io::Error::other)? {
            Some((key, value)) if keys::index(&key).is_some() => {
                Some(codec::decode_entry(value.into_vec().into())?.log_id)
            }
            _ => None,
        };
        let purged = id(keys::PURGED)?;
        let last = last.max(purged);
        let doubt = get(keys::DOUBT)?.map(|bytes| pb::Promise::decode(&*bytes)).transpose()?;
        Ok(Self {
            vote: get(keys::VOTE)?.map(|bytes| codec::decode_vote(&bytes)).transpose()?,
            purged,
            last,
            doubt: doubt.map(Promise::from),
            // The commit index may have been saved before the entries up to it, so clamp it to the
            // last entry. All entries on disk are committed in that case.
            committed: id(keys::COMMITTED)?.min(last),
            truncations: get(keys::TRUNCATIONS)?.map(|bytes| u64::decode(&*bytes)).transpose()?,
            sequence: db.latest_sequence_number(),
        })
    }

    /// What the log must hold according to `extent`.
    fn expected(&self, extent: Option<Extent>) -> Promise {
        match extent {
            None if self.truncations.is_some() => Promise { certain: None, possible: unbounded() },
            None => Promise::default(),
            // Nothing is acknowledged before the first election.
            Some(extent) if extent.vote.is_none_or(|vote| vote.leader_id.term == 0) => {
                Promise::default()
            }
            // A later write, such as an older release's, may have truncated the log.
            Some(extent) if self.sequence > extent.sequence => {
                Promise { certain: None, ..extent.promise }
            }
            Some(extent) => extent.promise,
        }
    }

    /// Adds the vote and the promises that only `extent` knows of.
    fn reconcile(self, extent: Option<Extent>) -> Self {
        let Extent { vote, doubt, .. } = extent.unwrap_or_default();
        let doubts = [self.doubt, doubt].into_iter().flatten();
        Self {
            doubt: doubts.fold(self.expected(extent), Promise::merge).beyond(self.last),
            vote: if vote > self.vote { vote } else { self.vote },
            ..self
        }
    }

    /// Loads a log that is open for writing, and returns the extent that describes it from now on.
    pub(super) fn adopt(db: &DB) -> io::Result<(Self, Extent)> {
        let log = Self::load(db)?.reconcile(read_extent(db.path())?);
        let extent = Extent {
            sequence: log.sequence,
            manifest: manifest(db.path())?,
            truncations: log.truncations.unwrap_or(0),
            vote: log.vote,
            promise: Promise::exactly(log.last),
            doubt: log.doubt,
        };
        Ok((log, extent))
    }

    /// The writes that give the database its own copy of what [`Self::adopt`] has found.
    pub(super) fn metadata(&self) -> WriteBatch {
        let mut batch = WriteBatch::default();
        batch.put(keys::TRUNCATIONS, self.truncations.unwrap_or(0).encode_to_vec());
        if let Some(vote) = &self.vote {
            batch.put(keys::VOTE, codec::vote_to(vote).encode_to_vec());
        }
        put_doubt(&mut batch, self.doubt);
        batch
    }

    pub(super) fn is_adopted(&self) -> bool {
        self.truncations.is_some()
    }

    /// Reads the whole log in `directory` without changing it, and passes the size of each entry to
    /// `pace`. Fails if it lacks more than its last write.
    pub(crate) fn verify(directory: &Path, pace: &mut dyn FnMut(usize)) -> io::Result<Self> {
        // Read first: a running writer updates it after the WAL.
        let extent = read_extent(directory)?;
        let mut log = Self::default();
        if rocks::exists(directory)? {
            let db = open_read_only(directory, extent)?;
            log = Self::load(&db)?;
            check_contiguous(&db, log.purged, pace)?;
            check_blocks(&db, pace)?;
        }
        if let Some(synced) = log.expected(extent).certain.filter(|id| Some(*id) > log.last) {
            let (last, synced) = (log.last.map_or(0, |id| id.index), synced.index);
            let reason = format!("it ends at entry {last}, but was synced up to entry {synced}");
            return Err(io::Error::other(reason));
        }
        if log.truncations.unwrap_or(0) < extent.unwrap_or_default().truncations {
            return Err(io::Error::other("it has lost a truncation"));
        }
        Ok(log.reconcile(extent))
    }

    /// What is left of the log in `directory` if its database cannot be trusted.
    pub(crate) fn without_entries(directory: &Path) -> io::Result<Self> {
        Ok(Self::default().reconcile(Some(read_extent(directory)?.unwrap_or_else(lost_extent))))
    }
}

/// Prepares for the removal of the log in `directory`, so that its successor inherits its promises.
pub(crate) fn keep_promises(directory: &Path) -> io::Result<()> {
    read_extent(directory)?.map_or_else(|| lost_extent().replace(directory), |_| Ok(()))
}

fn lost_extent() -> Extent {
    Extent { doubt: Some(Promise::exactly(unbounded())), ..Extent::default() }
}

pub(super) fn put_doubt(batch: &mut WriteBatch, doubt: Option<Promise>) {
    match doubt {
        Some(doubt) => batch.put(keys::DOUBT, pb::Promise::from(doubt).encode_to_vec()),
        None => batch.delete(keys::DOUBT),
    }
}

fn read_extent(directory: &Path) -> io::Result<Option<Extent>> {
    if Defect::TrustLog.is_present() {
        return Ok(Some(Extent::default()));
    }
    Extent::read(directory)
}

/// Identifies RocksDB's manifest, which it replaces whenever it opens a database for writing.
fn manifest(directory: &Path) -> io::Result<u32> {
    Ok(crc32c::crc32c(&files::read(&directory.join("CURRENT"))?.unwrap_or_default()))
}

/// A bad WAL record ends the log if `extent` can tell what is lost with it, and is an error otherwise.
fn open_read_only(directory: &Path, extent: Option<Extent>) -> io::Result<DB> {
    let mut options = rocks::read_only_options();
    DB::open_for_read_only(&options, directory, false).or_else(|error| {
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        let db = DB::open_for_read_only(&options, directory, false).map_err(io::Error::other)?;
        let found = (db.latest_sequence_number(), manifest(directory)?);
        match extent {
            Some(it) if found.0 < it.sequence || found == (it.sequence, it.manifest) => Ok(db),
            _ => Err(io::Error::other(error)),
        }
    })
}

fn check_contiguous(db: &DB, purged: Option<LogId>, pace: &mut dyn FnMut(usize)) -> io::Result<()> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_iterate_upper_bound(keys::AFTER_ENTRIES);
    let first = purged.map_or(0, |id| id.index + 1);
    for (index, item) in (first..).zip(db.iterator_opt(IteratorMode::Start, options)) {
        let (key, value) = item.map_err(io::Error::other)?;
        if keys::index(&key) != Some(index) {
            return Err(io::Error::other(format!("entry {index} is missing")));
        }
        pace(value.len());
    }
    Ok(())
}

/// Reads purged and truncated entries too. Other reads skip their blocks, but a compaction does
/// not, and after it has failed RocksDB refuses all writes.
fn check_blocks(db: &DB, pace: &mut dyn FnMut(usize)) -> io::Result<()> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    #[expect(deprecated, reason = "the crate does not wrap RocksDB's VerifyChecksum")]
    options.set_ignore_range_deletions(true);
    for item in db.iterator_opt(IteratorMode::Start, options) {
        pace(item.map_err(io::Error::other)?.1.len());
    }
    Ok(())
}
