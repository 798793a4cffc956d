//! SST bulk loader for snapshot installation: writes sorted records straight to SST files and
//! ingests them into empty column families. Skipping memtables and compaction makes this several
//! times faster than ordinary writes.

use std::io;
use std::path::PathBuf;

use quorate_store::{BackendError, Keyspace};
use rocksdb::{IngestExternalFileOptions, Options, SstFileWriter};

use super::backend::{Db, Family, failed};
use crate::disk::files::remove;

/// Target SST file size in bytes, the same as for RocksDB's compactions.
const TABLE_BYTES: u64 = 16 << 20;

/// Loads records into the column families of one generation.
pub(super) struct SstLoader<'a> {
    /// Column family options, indexed by keyspace.
    options: &'a [Options; Keyspace::COUNT],
    /// Staging directory for the SST files. Must be on the database's file system.
    directory: PathBuf,
    written: [Vec<PathBuf>; Keyspace::COUNT],
    open: Option<(Keyspace, SstFileWriter<'a>)>,
}

impl<'a> SstLoader<'a> {
    /// Creates `directory`, removing any previous contents.
    pub(super) fn new(
        options: &'a [Options; Keyspace::COUNT],
        directory: PathBuf,
    ) -> io::Result<Self> {
        remove(&directory)?;
        std::fs::create_dir(&directory)?;
        Ok(Self { options, directory, written: Default::default(), open: None })
    }

    /// Adds a record. Records must be grouped by keyspace, with ascending keys; RocksDB rejects any
    /// other order.
    pub(super) fn put(&mut self, space: Keyspace, key: &[u8], value: &[u8]) -> io::Result<()> {
        let full = |(of, table): &(Keyspace, SstFileWriter<'_>)| {
            *of != space || table.file_size() >= TABLE_BYTES
        };
        if self.open.as_ref().is_some_and(full) {
            self.finish()?;
        }
        let (_, table) = match &mut self.open {
            Some(open) => open,
            None => {
                let written = &mut self.written[space as usize];
                let name = format!("{}-{}", space.name(), written.len());
                let path = self.directory.join(name);
                let table = SstFileWriter::create(&self.options[space as usize]);
                table.open(&path).map_err(io::Error::other)?;
                written.push(path);
                self.open.insert((space, table))
            }
        };
        table.put(key, value).map_err(io::Error::other)
    }

    /// Finishes and fsyncs the current SST file.
    fn finish(&mut self) -> io::Result<()> {
        match self.open.take() {
            Some((_, mut table)) => table.finish().map_err(io::Error::other),
            None => Ok(()),
        }
    }

    /// Durably ingests the SST files into the column families.
    pub(super) fn ingest(
        mut self,
        db: &Db,
        families: &[Family<'_>; Keyspace::COUNT],
    ) -> Result<(), BackendError> {
        self.finish().map_err(BackendError::new)?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        for (family, tables) in families.iter().zip(std::mem::take(&mut self.written)) {
            if !tables.is_empty() {
                db.ingest_external_file_cf_opts(family, &options, tables).map_err(failed)?;
            }
        }
        Ok(())
    }
}

impl Drop for SstLoader<'_> {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.directory) {
            tracing::warn!(path = %self.directory.display(), %error, "failed to remove SST files");
        }
    }
}
