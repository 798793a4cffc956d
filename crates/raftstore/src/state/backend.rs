//! RocksDB backend of the state machine, with one column family per keyspace.
//!
//! There can be two generations of column families, `a.*` and `b.*`; a key in the default family
//! names the live one. Installing a snapshot fills the other generation and then flips that key, so
//! one flushed write is the commit point. If a crash leaves part of the other generation behind, it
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
use crate::fatal::Fatal;

pub(super) type Db = DBWithThreadMode<MultiThreaded>;
pub(super) type Family<'a> = Arc<BoundColumnFamily<'a>>;
type Families<'a> = [Family<'a>; Keyspace::COUNT];

/// Key in the default family: the name of the live generation.
const LIVE_GENERATION_KEY: &[u8] = b"live-generation";

const SIZES: Sizes = Sizes { write_buffer: 8 << 20, write_buffers: 3, wal: 64 << 20 };
/// Delay in seconds before RocksDB rewrites bottommost history files. Most history is compacted
/// away sooner.
const REWRITE_DELAY: &str = "3600";
/// A run of this many tombstones triggers a RocksDB compaction. Every range scan has to skip them,
/// and locks and queues scan the same range repeatedly, even inside `apply`.
const TOMBSTONE_COMPACTION_TRIGGER: usize = 2048;

/// Receives a snapshot's records as (keyspace, key, value), ordered by keyspace and then by key.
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

/// A keyspace's index in arrays of column families.
fn slot(space: Keyspace) -> usize {
    space as usize
}

pub(crate) struct RocksBackend {
    db: Db,
    cache: Cache,
    /// Options for reading the latest data, without a RocksDB snapshot.
    present: ReadOptions,
    /// Read-locked while a view collects its column families; write-locked to switch generations.
    live: RwLock<Generation>,
    /// Is told of failed reads, whoever asked for them.
    pub(super) fatal: Fatal,
}

pub(super) fn failed(error: rocksdb::Error) -> BackendError {
    BackendError::new(error.into_string())
}

/// The staging directory for SST files during snapshot installation.
fn installing(database: &Path) -> PathBuf {
    database.join("installing")
}

impl RocksBackend {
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
            fatal: Fatal::new(),
        };
        backend.recover().map_err(|error| RaftStoreError::Database {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
        Ok(backend)
    }

    /// Finds the live generation and drops what is left of the other one.
    fn recover(&self) -> Result<(), BackendError> {
        let live = live_generation(&self.db)?;
        *self.live.write() = live;
        files::remove(&installing(self.db.path())).map_err(BackendError::new)?;
        self.ready_generation(live)?;
        self.drop_generation(live.other())
    }

    /// Creates any missing column families of `generation`, and sets their runtime options.
    fn ready_generation(&self, generation: Generation) -> Result<(), BackendError> {
        for name in generation.families() {
            if self.db.cf_handle(name).is_none() {
                self.db.create_cf(name, &family_options(name, &self.cache)).map_err(failed)?;
            }
        }
        // History is written in key order, so its files move to the last level unchanged. By
        // default RocksDB would rewrite each right away, only to drop its sequence numbers. (The
        // `rocksdb` crate has no setters for these options.)
        let families = families(&self.db, generation)?;
        let delay = [("bottommost_file_compaction_delay", REWRITE_DELAY)];
        self.db.set_options_cf(&families[slot(Keyspace::History)], &delay).map_err(failed)?;
        // In a memtable a deleted key counts twice (its put and its tombstone), and the flushed
        // file must hold enough tombstones to trigger a compaction.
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

    /// Replaces all content with the records from `source`. `check` sees the new content before it
    /// becomes visible; if it fails, the old content stays.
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
        crate::failpoint::hit("state-install-before-flip").map_err(BackendError::new)?;
        let mut live = self.live.write();
        // Bypass the WAL, so that the manifest alone orders the switch after the new files.
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        self.db.put_opt(LIVE_GENERATION_KEY, new.name(), &unlogged).map_err(failed)?;
        self.db.flush().map_err(failed)?;
        *live = new;
        drop(live);
        crate::failpoint::hit("state-install-after-flip").map_err(BackendError::new)?;
        self.drop_generation(old)
    }

    fn fill(
        &self,
        generation: Generation,
        source: impl FnOnce(Sink<'_>) -> io::Result<()>,
    ) -> Result<(), BackendError> {
        let families = families(&self.db, generation)?;
        let options = generation.families().map(|name| family_options(name, &self.cache));
        let mut tables =
            SstLoader::new(&options, installing(self.db.path())).map_err(BackendError::new)?;
        source(&mut |space, key, value| tables.put(space, key, value))
            .map_err(BackendError::new)?;
        tables.ingest(&self.db, &families)
    }

    /// Flushes all column families atomically, so that the state on disk is always consistent.
    fn flush_families(&self, families: &Families<'_>) -> Result<(), BackendError> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let families: Vec<&Family<'_>> = families.iter().collect();
        self.db.flush_cfs_opt(&families, &options).map_err(failed)
    }

    /// Makes everything applied so far durable.
    pub(crate) fn flush(&self) -> Result<(), BackendError> {
        let live = self.live.read();
        self.flush_families(&families(&self.db, *live)?)
    }

    fn view_of(&self, generation: Generation) -> Result<RocksView<'_>, BackendError> {
        let families = families(&self.db, generation)?;
        Ok(RocksView { families, snapshot: self.db.snapshot(), fatal: Some(&self.fatal) })
    }

    /// Size of the SST files and memtables, in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.sum("rocksdb.total-sst-files-size") + self.sum("rocksdb.cur-size-all-mem-tables")
    }

    /// Estimated size of the live data, in bytes.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.sum("rocksdb.estimate-live-data-size") + self.sum("rocksdb.cur-size-all-mem-tables")
    }

    /// Sums a RocksDB property over the live column families. Unavailable values count as 0.
    fn sum(&self, property: &str) -> u64 {
        let live = self.live.read();
        let Ok(families) = families(&self.db, *live) else { return 0 };
        let values = families.iter().map(|f| self.db.property_int_value_cf(f, property));
        values.filter_map(|value| value.ok().flatten()).sum()
    }

    /// Rewrites all files to drop deleted data.
    pub(crate) fn compact_files(&self) -> Result<(), BackendError> {
        let families = families(&self.db, *self.live.read())?;
        self.flush_families(&families)?;
        let options = rocks::full_compaction();
        for family in &families {
            self.db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options);
        }
        Ok(())
    }

    /// Keeps RocksDB from deleting files until the result is dropped.
    pub(crate) fn keep_files(&self) -> Result<impl Sized, RaftStoreError> {
        rocks::KeptFiles::of(&self.db)
    }

    /// The sequence number of the last write.
    pub(crate) fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    /// Whether a view is open that does not see the write with this sequence number.
    pub(crate) fn has_view_before(&self, sequence: u64) -> bool {
        let oldest = self.db.property_int_value("rocksdb.oldest-snapshot-sequence");
        // RocksDB reports 0 if no view is open.
        oldest.ok().flatten().is_some_and(|oldest| (1..sequence).contains(&oldest))
    }

    /// Hard-links the current content into `target`, which must not exist. Flushes first, which
    /// also makes the content durable in this database.
    pub(crate) fn checkpoint(&self, target: &Path) -> Result<(), BackendError> {
        let checkpoint = rocksdb::checkpoint::Checkpoint::new(&self.db).map_err(failed)?;
        checkpoint.create_checkpoint(target).map_err(failed)
    }
}

/// A RocksDB checkpoint, or the flushed part of a database, opened read-only.
pub(crate) struct Checkpoint {
    db: Db,
    live: Generation,
}

impl Checkpoint {
    pub(crate) fn open(path: &Path) -> Result<Self, BackendError> {
        let options = rocks::read_only_options();
        let names = Db::list_cf(&options, path).map_err(failed)?;
        let db = Db::open_cf_for_read_only(&options, path, names, false).map_err(failed)?;
        Ok(Self { live: live_generation(&db)?, db })
    }

    pub(super) fn is_empty(&self) -> Result<bool, BackendError> {
        Ok(self.db.live_files().map_err(failed)?.is_empty())
    }

    pub(crate) fn view(&self) -> Result<RocksView<'_>, BackendError> {
        let families = families(&self.db, self.live)?;
        Ok(RocksView { families, snapshot: self.db.snapshot(), fatal: None })
    }

    /// Passes every record to `sink`, until it returns `Break`.
    pub(crate) fn read(
        &self,
        mut sink: impl FnMut(Keyspace, &[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), BackendError> {
        let view = self.view()?;
        for space in Keyspace::ALL {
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
    // `commit` bypasses the WAL, so only an atomic flush keeps the column families consistent.
    options.set_atomic_flush(true);
    options
}

fn family_options(name: &str, cache: &Cache) -> rocksdb::Options {
    // Bloom filters only help point lookups of missing keys, and the index is only scanned.
    let bloom = !name.ends_with("history") && !name.ends_with("index");
    let mut options = rocks::family_options(&SIZES, cache, bloom);
    if name.ends_with("latest") {
        // Use a memtable bloom filter, since most lookups are for keys that were not written
        // recently.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(0.005);
        options.add_compact_on_deletion_collector_factory(
            2 * TOMBSTONE_COMPACTION_TRIGGER,
            TOMBSTONE_COMPACTION_TRIGGER,
            0.0,
        );
    }
    options.set_arena_block_size(256 << 10);
    // Atomic flushes make most new SST files small. Compacting more of them at a time reduces write
    // amplification.
    options.set_level_zero_file_num_compaction_trigger(8);
    options.set_compression_type(rocksdb::DBCompressionType::Lz4);
    options
}

fn live_generation(db: &Db) -> Result<Generation, BackendError> {
    match db.get(LIVE_GENERATION_KEY).map_err(failed)?.as_deref() {
        None | Some(b"a") => Ok(Generation::A),
        Some(b"b") => Ok(Generation::B),
        Some(other) => Err(BackendError::new(format!("unknown generation {other:?}"))),
    }
}

fn family<'d>(db: &'d Db, name: &str) -> Result<Family<'d>, BackendError> {
    db.cf_handle(name).ok_or_else(|| BackendError::new(format!("no column family {name}")))
}

fn families(db: &Db, generation: Generation) -> Result<Families<'_>, BackendError> {
    let [latest, history, index, meta, requests, leases] =
        generation.families().map(|name| family(db, name));
    Ok([latest?, history?, index?, meta?, requests?, leases?])
}

/// A consistent read view, which stays valid across a snapshot installation.
pub(crate) struct RocksView<'a> {
    families: Families<'a>,
    snapshot: SnapshotWithThreadMode<'a, Db>,
    /// `None` for a checkpoint.
    fatal: Option<&'a Fatal>,
}

fn read_failed(fatal: Option<&Fatal>, error: rocksdb::Error) -> BackendError {
    if let Some(fatal) = fatal {
        fatal.check_for_damage(&error);
    }
    failed(error)
}

impl View for RocksView<'_> {
    fn get(&self, space: Keyspace, key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let value = self.snapshot.get_pinned_cf(&self.families[slot(space)], key);
        let value = value.map_err(|error| read_failed(self.fatal, error))?;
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
        // A checkpoint is read once.
        options.fill_cache(self.fatal.is_some());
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
        iterator.status().map_err(|error| read_failed(self.fatal, error))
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
        let value = self.db.get_pinned_cf_opt(&family, key, &self.present);
        let value = value.map_err(|error| read_failed(Some(&self.fatal), error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Writes only to memtables, which are flushed when full or for a snapshot. Writes lost in a
    /// crash are replayed from the Raft log.
    fn commit(&self, batch: Batch) -> Result<(), BackendError> {
        let live = self.live.read();
        let families = families(&self.db, *live)?;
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
