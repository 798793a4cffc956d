//! The durable part of a machine's Raft log: what a power loss cannot take from it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use rand::RngExt as _;
use rand::rngs::StdRng;

/// The log's database and its extent, below a machine's directory. One sync stands for both.
pub(super) const LOG: &str = "data/log";
const EXTENT: &str = "data/log.extent";

#[derive(Default)]
pub(super) struct SyncedLog {
    wal_lengths: BTreeMap<OsString, u64>,
    extent: Option<Vec<u8>>,
    /// Of [`LOG`] and [`EXTENT`], to notice when they are replaced.
    inodes: [Option<u64>; 2],
}

impl SyncedLog {
    /// The log below `root` as it is now.
    pub(super) fn read(root: &Path) -> io::Result<Self> {
        let extent = fs::read(root.join(EXTENT)).ok();
        Ok(Self { wal_lengths: wal_lengths(&root.join(LOG))?, extent, inodes: inodes(root) })
    }

    /// Follows the files from `old` to their copies in `new`. What has been replaced since the last
    /// sync, as by a repair, is durable like any other new file.
    pub(super) fn follow_copy(&mut self, old: &Path, new: &Path) -> io::Result<()> {
        let ([log, extent], copy) = (inodes(old), Self::read(new)?);
        if log != self.inodes[0] {
            self.wal_lengths = copy.wal_lengths;
        }
        if [log, extent] != self.inodes {
            self.extent = copy.extent;
        }
        self.inodes = copy.inodes;
        Ok(())
    }

    /// Keeps none, half or all of each WAL's unsynced bytes and, independently, the synced or the
    /// newest extent.
    pub(super) fn lose_unsynced(&self, root: &Path, random: &mut StdRng) -> io::Result<()> {
        let (log, halves) = (root.join(LOG), random.random_range(0..=2));
        for (name, length) in wal_lengths(&log)? {
            let durable = self.wal_lengths.get(&name).copied().unwrap_or(0).min(length);
            let kept = durable + (length - durable) * halves / 2;
            fs::OpenOptions::new().write(true).open(log.join(name))?.set_len(kept)?;
        }
        match &self.extent {
            Some(extent) if random.random_bool(0.5) => fs::write(root.join(EXTENT), extent),
            _ => Ok(()),
        }
    }
}

fn inodes(root: &Path) -> [Option<u64>; 2] {
    [LOG, EXTENT].map(|path| fs::metadata(root.join(path)).ok().map(|metadata| metadata.ino()))
}

/// The lengths of RocksDB's write-ahead log files in `directory`, which need not exist.
fn wal_lengths(directory: &Path) -> io::Result<BTreeMap<OsString, u64>> {
    let mut lengths = BTreeMap::new();
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(lengths),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        // RocksDB deletes old files in the background.
        if entry.path().extension().is_some_and(|extension| extension == "log")
            && let Ok(metadata) = entry.metadata()
        {
            lengths.insert(entry.file_name(), metadata.len());
        }
    }
    Ok(lengths)
}
