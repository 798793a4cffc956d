//! RocksDB options shared by the log and state databases. Buffers are deliberately small: an idle
//! master must fit in 50 MB of memory in total.

use std::path::Path;

use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, Cache, CompactOptions, DBRecoveryMode,
    DBWithThreadMode, Options, ThreadMode,
};

use crate::disk::files::private_directory;
use crate::error::RaftStoreError;

pub(crate) struct Sizes {
    /// Size of one write buffer, in bytes.
    pub write_buffer: usize,
    /// Write buffers per column family, including the active one.
    pub write_buffers: i32,
    /// Total WAL size, in bytes, that triggers a flush.
    pub wal: u64,
}

/// Creates the database directory if needed. Call before opening.
pub(crate) fn prepare(directory: &Path) -> Result<(), RaftStoreError> {
    private_directory(directory)
        .map_err(|error| RaftStoreError::io("cannot create", directory, error))
}

/// Whether `directory` holds a database, or the remains of one.
pub(crate) fn exists(directory: &Path) -> std::io::Result<bool> {
    let is_data = |path: &Path| {
        path.ends_with("CURRENT") || path.extension().is_some_and(|it| it == "sst" || it == "log")
    };
    Ok(directory.try_exists()?
        && std::fs::read_dir(directory)?.flatten().any(|entry| is_data(&entry.path())))
}

/// Options for reading a database that may be in use. All files are opened at once, so their later
/// deletion does no harm.
pub(crate) fn read_only_options() -> Options {
    let mut options = Options::default();
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_max_open_files(-1);
    options.set_max_file_opening_threads(1);
    options
}

/// Keeps RocksDB from deleting files until it is dropped.
pub(crate) struct KeptFiles<'a, T: ThreadMode>(&'a DBWithThreadMode<T>);

impl<'a, T: ThreadMode> KeptFiles<'a, T> {
    pub(crate) fn of(db: &'a DBWithThreadMode<T>) -> Result<Self, RaftStoreError> {
        db.disable_file_deletions().map_err(|error| RaftStoreError::database(db.path(), error))?;
        Ok(Self(db))
    }
}

impl<T: ThreadMode> Drop for KeptFiles<'_, T> {
    fn drop(&mut self) {
        if let Err(error) = self.0.enable_file_deletions() {
            tracing::error!(%error, "failed to resume the deletion of obsolete files");
        }
    }
}

/// Adds database-wide options to the default column family's; RocksDB uses one type for both.
pub(crate) fn database_options(sizes: &Sizes, mut options: Options) -> Options {
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // No recovery mode can tell a torn write from damage; `recovery/repair/inspect.rs` has done that before.
    // Tracking WALs in the manifest detects a missing older one, and needs WAL recycling to be off.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_recycle_log_file_num(0);
    options.set_max_total_wal_size(sizes.wal);
    options.set_max_background_jobs(2);
    options.set_max_open_files(256);
    options.set_keep_log_file_num(3);
    options.set_max_log_file_size(4 << 20);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_bytes_per_sync(1 << 20);
    options
}

/// Options of a manual compaction that rewrites every file. By default a file that reaches the last
/// level without overlapping another keeps its deleted values.
pub(crate) fn full_compaction() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    options
}

pub(crate) fn family_options(sizes: &Sizes, cache: &Cache, bloom: bool) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(16 << 10);
    // Keep indexes and filters with their open tables (about 4 MB per million keys). In the block
    // cache they would evict each other: one table's filter is larger than a cache shard, so it
    // would be reread in full for every key.
    table.set_cache_index_and_filter_blocks(false);
    table.set_format_version(5);
    if bloom {
        table.set_bloom_filter(10.0, false);
    }
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(sizes.write_buffer);
    options.set_max_write_buffer_number(sizes.write_buffers);
    options.set_target_file_size_base(16 << 20);
    options.set_max_bytes_for_level_base(64 << 20);
    options.set_level_compaction_dynamic_level_bytes(true);
    options
}
