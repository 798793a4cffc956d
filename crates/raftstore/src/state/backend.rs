//! RocksDB backend of the state machine, with one column family per keyspace.
//!
//! There can be two generations of column families, `a.*` and `b.*`; a key in the default family
//! names the live one. Installing a snapshot fills the other generation and then flips that key, so
//! one synced write is the commit point. If a crash leaves part of the other generation behind, it
//! is dropped at the next start.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_store::{Backend, BackendError, Batch, Direction, Keyspace, View, Write};
use rocksdb::{
    BoundColumnFamily, Cache, ColumnFamilyDescriptor, DBWithThreadMode, FlushOptions,
    MultiThreaded, ReadOptions, SnapshotWithThreadMode, WriteBatch, WriteOptions,
};

use super::sst_loader::SstLoader;
use crate::disk::files;
use crate::disk::rocks::{self, Sizes};
use crate::error::RaftStoreError;

pub(super) type Db = DBWithThreadMode<MultiThreaded>;
pub(super) type Family<'a> = Arc<BoundColumnFamily<'a>>;

/// In the order of [`slot`].
const SPACES: [Keyspace; Keyspace::COUNT] = Keyspace::ALL;

/// Key in the default family: the name of the live generation.
const LIVE_GENERATION_KEY: &[u8] = b"live-generation";

const SIZES: Sizes = Sizes { write_buffer: 8 << 20, write_buffers: 3, wal: 64 << 20 };
/// Seconds. Most of the history is compacted away before.
const REWRITE_DELAY: &str = "3600";
/// So many deleted keys side by side are not left to wait for the next compaction of the files. Every
/// range passes over them, as those of locks and queues do again and again, and within `apply`.
const TOMBSTONE_COMPACTION_TRIGGER: usize = 2048;

/// Takes the records of a snapshot in the order of [`SPACES`] and keys: space, key, value.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(Keyspace, &[u8], &[u8]) -> io::Result<()>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Generation {
    A,
    B,
}

impl Generation {
    fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }

    fn families(self) -> [&'static str; Keyspace::COUNT] {
        match self {
            Self::A => ["a.latest", "a.history", "a.index", "a.meta", "a.requests", "a.leases"],
            Self::B => ["b.latest", "b.history", "b.index", "b.meta", "b.requests", "b.leases"],
        }
    }

    fn name(self) -> &'static [u8] {
        match self {
            Self::A => b"a",
            Self::B => b"b",
        }
    }
}

/// Position of a space in every array of families.
fn slot(space: Keyspace) -> usize {
    space as usize
}

/// The number that stands for a space in a snapshot's stream.
pub(crate) fn space_number(space: Keyspace) -> u8 {
    // At most 5.
    u8::try_from(slot(space)).unwrap_or(u8::MAX)
}

pub(crate) fn space_from_number(number: u8) -> Option<Keyspace> {
    SPACES.get(usize::from(number)).copied()
}

/// [`Backend`] over RocksDB.
pub(crate) struct RocksBackend {
    db: Db,
    cache: Cache,
    /// Of reads without a snapshot.
    present: ReadOptions,
    /// Read-locked while a view collects its families, write-locked for the flip.
    live: RwLock<Generation>,
}

pub(super) fn failed(error: rocksdb::Error) -> BackendError {
    BackendError::new(error.into_string())
}

/// Where a snapshot is turned into tables.
fn installing(database: &Path) -> PathBuf {
    database.join("installing")
}

impl RocksBackend {
    /// Opens or creates the database in `path`.
    pub(crate) fn open(path: &Path, cache: &Cache) -> Result<Self, RaftStoreError> {
        let database = |error| RaftStoreError::database(path, error);
        rocks::prepare(path)?;
        let options = database_options();
        let existing = match path.join("CURRENT").exists() {
            true => Db::list_cf(&options, path).map_err(database)?,
            false => Vec::new(),
        };
        let families = existing
            .iter()
            .map(String::as_str)
            .filter(|name| *name != "default")
            .map(|name| ColumnFamilyDescriptor::new(name, family_options(name, cache)));
        let db = Db::open_cf_descriptors(&options, path, families).map_err(database)?;
        let backend = Self {
            db,
            cache: cache.clone(),
            present: ReadOptions::default(),
            live: RwLock::new(Generation::A),
        };
        backend.recover().map_err(|error| RaftStoreError::Database {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
        Ok(backend)
    }

    /// Finds the live generation and drops what is left of the other one.
    fn recover(&self) -> Result<(), BackendError> {
        let live = live_generation(&self.db)?.unwrap_or(Generation::A);
        *self.live.write() = live;
        files::remove(&installing(self.db.path())).map_err(BackendError::new)?;
        self.ready_generation(live)?;
        self.drop_generation(live.other())
    }

    /// Creates the families that are missing.
    fn ready_generation(&self, generation: Generation) -> Result<(), BackendError> {
        for name in generation.families() {
            if self.db.cf_handle(name).is_none() {
                self.db.create_cf(name, &family_options(name, &self.cache)).map_err(failed)?;
            }
        }
        // History comes in order, so its files reach the last level as they are; RocksDB would write
        // each once more at once, only to drop its sequence numbers. (The crate has no functions for
        // these options.)
        let families = self.families(generation)?;
        let delay = [("bottommost_file_compaction_delay", REWRITE_DELAY)];
        self.db.set_options_cf(&families[slot(Keyspace::History)], &delay).map_err(failed)?;
        // In memory a deleted key counts twice, with its put; and the table has to have enough of them.
        let passed = (4 * TOMBSTONE_COMPACTION_TRIGGER).to_string();
        let flush = [("memtable_op_scan_flush_trigger", passed.as_str())];
        self.db.set_options_cf(&families[slot(Keyspace::Latest)], &flush).map_err(failed)
    }

    fn drop_generation(&self, generation: Generation) -> Result<(), BackendError> {
        for name in generation.families() {
            if self.db.cf_handle(name).is_some() {
                self.db.drop_cf(name).map_err(failed)?;
            }
        }
        Ok(())
    }

    fn families(
        &self,
        generation: Generation,
    ) -> Result<[Family<'_>; Keyspace::COUNT], BackendError> {
        families(&self.db, generation)
    }

    /// Replaces the whole content by what `source` hands over. `check` sees the new content before
    /// it becomes visible and may refuse it; then the old content stays.
    pub(crate) fn install(
        &self,
        source: impl FnOnce(Sink<'_>) -> io::Result<()>,
        check: impl FnOnce(&RocksView<'_>) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        let old = *self.live.read();
        let new = old.other();
        self.drop_generation(new)?;
        self.ready_generation(new)?;
        self.fill(new, source)?;
        crate::failpoint::pass("install-after-fill");
        check(&self.view_of(new)?)?;
        crate::failpoint::hit("state-install-before-flip")
            .map_err(|error| BackendError::new(error.to_string()))?;
        let mut live = self.live.write();
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        self.db.put_opt(LIVE_GENERATION_KEY, new.name(), &synced).map_err(failed)?;
        *live = new;
        drop(live);
        crate::failpoint::hit("state-install-after-flip")
            .map_err(|error| BackendError::new(error.to_string()))?;
        self.drop_generation(old)
    }

    fn fill(
        &self,
        generation: Generation,
        source: impl FnOnce(Sink<'_>) -> io::Result<()>,
    ) -> Result<(), BackendError> {
        let families = self.families(generation)?;
        let options = generation.families().map(|name| family_options(name, &self.cache));
        let mut tables =
            SstLoader::new(&options, installing(self.db.path())).map_err(BackendError::new)?;
        source(&mut |space, key, value| tables.put(space, key, value))
            .map_err(BackendError::new)?;
        tables.ingest(&self.db, &families)
    }

    /// All at once: what is on disk is always one state.
    fn flush_families(&self, families: &[Family<'_>; Keyspace::COUNT]) -> Result<(), BackendError> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let families: Vec<&Family<'_>> = families.iter().collect();
        self.db.flush_cfs_opt(&families, &options).map_err(failed)
    }

    /// Makes everything applied so far durable.
    pub(crate) fn flush(&self) -> Result<(), BackendError> {
        let live = self.live.read();
        self.flush_families(&self.families(*live)?)
    }

    fn view_of(&self, generation: Generation) -> Result<RocksView<'_>, BackendError> {
        Ok(RocksView { families: self.families(generation)?, snapshot: self.db.snapshot() })
    }

    /// Bytes of the files, and of what will be in them soon.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.sum("rocksdb.total-sst-files-size") + self.sum("rocksdb.cur-size-all-mem-tables")
    }

    /// An estimate of the bytes that hold living data.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.sum("rocksdb.estimate-live-data-size") + self.sum("rocksdb.cur-size-all-mem-tables")
    }

    /// The sum of a property over the live families; 0 for what RocksDB does not know.
    fn sum(&self, property: &str) -> u64 {
        let live = self.live.read();
        let Ok(families) = self.families(*live) else { return 0 };
        let values = families.iter().map(|f| self.db.property_int_value_cf(f, property));
        values.filter_map(|value| value.ok().flatten()).sum()
    }

    /// Rewrites all files without what is deleted.
    pub(crate) fn compact_files(&self) -> Result<(), BackendError> {
        let families = self.families(*self.live.read())?;
        self.flush_families(&families)?;
        let options = rocks::full_compaction();
        for family in &families {
            self.db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options);
        }
        Ok(())
    }

    /// The sequence number of the last write.
    pub(crate) fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    /// Whether a view is open that does not see the write with this sequence number.
    pub(crate) fn has_view_before(&self, sequence: u64) -> bool {
        let oldest = self.db.property_int_value("rocksdb.oldest-snapshot-sequence");
        // 0: no view is open.
        oldest.ok().flatten().is_some_and(|oldest| (1..sequence).contains(&oldest))
    }

    /// Hard-links the present content into `target`, which must not exist. Flushes first, so
    /// that the content is durable here as well.
    pub(crate) fn checkpoint(&self, target: &Path) -> Result<(), BackendError> {
        let checkpoint = rocksdb::checkpoint::Checkpoint::new(&self.db).map_err(failed)?;
        checkpoint.create_checkpoint(target).map_err(failed)
    }
}

/// A checkpoint, opened for reading.
pub(crate) struct Checkpoint {
    db: Db,
    live: Generation,
}

impl Checkpoint {
    pub(crate) fn open(path: &Path) -> Result<Self, BackendError> {
        let mut options = database_options();
        options.create_if_missing(false);
        options.create_missing_column_families(false);
        let names = Db::list_cf(&options, path).map_err(failed)?;
        let db = Db::open_cf_for_read_only(&options, path, names, false).map_err(failed)?;
        let live = live_generation(&db)?.unwrap_or(Generation::A);
        Ok(Self { db, live })
    }

    pub(crate) fn view(&self) -> Result<RocksView<'_>, BackendError> {
        Ok(RocksView { families: families(&self.db, self.live)?, snapshot: self.db.snapshot() })
    }

    /// Hands every record to `sink` until it breaks.
    pub(crate) fn read(
        &self,
        mut sink: impl FnMut(Keyspace, &[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        let view = self.view()?;
        for space in SPACES {
            let mut stopped = false;
            view.scan(space, &[], None, Direction::Forward, &mut |key, value| {
                let flow = sink(space, key, value);
                stopped = flow.is_break();
                flow
            })?;
            if stopped {
                break;
            }
        }
        Ok(())
    }
}

fn database_options() -> rocksdb::Options {
    let mut options = rocks::database_options(&SIZES, rocksdb::Options::default());
    options.set_db_write_buffer_size(12 << 20);
    // Nothing else keeps the families together, as `commit` writes no log.
    options.set_atomic_flush(true);
    options
}

fn family_options(name: &str, cache: &Cache) -> rocksdb::Options {
    // A filter helps who asks for a key that is not there; the index is only scanned.
    let bloom = !name.ends_with("history") && !name.ends_with("index");
    let mut options = rocks::family_options(&SIZES, cache, bloom);
    if name.ends_with("latest") {
        // Most keys that are asked for are not among the last ones written.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(0.005);
        options.add_compact_on_deletion_collector_factory(
            2 * TOMBSTONE_COMPACTION_TRIGGER,
            TOMBSTONE_COMPACTION_TRIGGER,
            0.0,
        );
    }
    options.set_arena_block_size(256 << 10);
    // As all families are flushed at once, most new tables are small: of more of them at a time less
    // has to be written anew.
    options.set_level_zero_file_num_compaction_trigger(8);
    options.set_compression_type(rocksdb::DBCompressionType::Lz4);
    options
}

fn live_generation(db: &Db) -> Result<Option<Generation>, BackendError> {
    match db.get(LIVE_GENERATION_KEY).map_err(failed)?.as_deref() {
        None => Ok(None),
        Some(b"a") => Ok(Some(Generation::A)),
        Some(b"b") => Ok(Some(Generation::B)),
        Some(other) => Err(BackendError::new(format!("unknown generation {other:?}"))),
    }
}

fn family<'d>(db: &'d Db, name: &str) -> Result<Family<'d>, BackendError> {
    db.cf_handle(name).ok_or_else(|| BackendError::new(format!("no column family {name}")))
}

fn families(
    db: &Db,
    generation: Generation,
) -> Result<[Family<'_>; Keyspace::COUNT], BackendError> {
    let [latest, history, index, meta, requests, leases] =
        generation.families().map(|name| family(db, name));
    Ok([latest?, history?, index?, meta?, requests?, leases?])
}

/// A consistent view; it survives the installation of a snapshot.
pub(crate) struct RocksView<'a> {
    families: [Family<'a>; Keyspace::COUNT],
    snapshot: SnapshotWithThreadMode<'a, Db>,
}

impl View for RocksView<'_> {
    fn get(&self, space: Keyspace, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let value =
            self.snapshot.get_pinned_cf(&self.families[slot(space)], key).map_err(failed)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        space: Keyspace,
        start: &[u8],
        end: Option<&[u8]>,
        direction: Direction,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(start);
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        let family = &self.families[slot(space)];
        let mut iterator = self.snapshot.raw_iterator_cf_opt(family, options);
        match direction {
            Direction::Forward => iterator.seek_to_first(),
            Direction::Backward => iterator.seek_to_last(),
        }
        while let Some((key, value)) = iterator.item() {
            if visit(key, value).is_break() {
                return Ok(());
            }
            match direction {
                Direction::Forward => iterator.next(),
                Direction::Backward => iterator.prev(),
            }
        }
        iterator.status().map_err(failed)
    }
}

impl Backend for RocksBackend {
    type View<'a> = RocksView<'a>;

    #[expect(clippy::expect_used, reason = "the live families exist: the lock keeps them")]
    fn view(&self) -> RocksView<'_> {
        let live = self.live.read();
        self.view_of(*live).expect("the families of the live generation")
    }

    fn get(&self, space: Keyspace, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let family = family(&self.db, self.live.read().families()[slot(space)])?;
        let value = self.db.get_pinned_cf_opt(&family, key, &self.present).map_err(failed)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// In memory only, until the tables are full or a snapshot is made: what the end of this process
    /// loses is applied again from Raft's log, which has all of it on disk.
    fn commit(&self, batch: Batch) -> Result<(), BackendError> {
        let live = self.live.read();
        let families = self.families(*live)?;
        let size = |(_, key, value): &Write| 16 + key.len() + value.as_ref().map_or(0, Bytes::len);
        let mut write = WriteBatch::with_capacity_bytes(batch.ops.iter().map(size).sum());
        for (space, key, value) in batch.ops {
            let family = &families[slot(space)];
            match value {
                Some(value) => write.put_cf(family, key, value),
                None => write.delete_cf(family, key),
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(write, &options).map_err(failed)
    }
}

#[cfg(test)]
#[path = "backend_test.rs"]
mod tests;
