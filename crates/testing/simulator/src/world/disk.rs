//! A simulated disk: real files in memory, with simulated timing and durability.
//!
//! A process that is killed loses what RocksDB holds in memory, which includes all state that was
//! applied since the last snapshot. A power loss also tears or drops the writes to the Raft log whose
//! sync has not returned. All other files count as durable once written; the chaos harness's FUSE disks
//! check that they are.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rand::rngs::StdRng;

use super::machine::{Condition, Machine};
use super::synced_log::{LOG, SyncedLog};

const COPY_ATTEMPTS: usize = 1000;
const HANG_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Each sync takes this much longer.
    Slow {
        ms: u64,
    },
    Hung,
    Failing,
    /// It has less free space than a master reserves. Writes still succeed.
    Full,
}

#[derive(Default)]
pub(super) struct Disk {
    root: PathBuf,
    /// The number of the directory that holds the files.
    generation: u32,
    power_losses: u32,
    flushes: u64,
    durable: SyncedLog,
}

impl Disk {
    pub(super) fn new(root: PathBuf) -> io::Result<Self> {
        let disk = Self { root, ..Self::default() };
        fs::create_dir_all(disk.directory())?;
        Ok(disk)
    }

    pub(super) fn directory(&self) -> PathBuf {
        self.root.join(self.generation.to_string())
    }

    pub(super) fn power_losses(&self) -> u32 {
        self.power_losses
    }

    /// Continues on a copy of the files as they are now. Returns the old directory.
    pub(super) fn fork(&mut self) -> io::Result<PathBuf> {
        let old = self.directory();
        self.generation += 1;
        let new = self.directory();
        // RocksDB may be compacting. It only appends, so unchanged lengths mean a consistent copy.
        for _ in 0..COPY_ATTEMPTS {
            if let Ok(before) = tree(&old)
                && copy(&old, &new, &before).is_ok()
                && tree(&old).is_ok_and(|after| after == before)
            {
                self.durable.follow_copy(&old, &new)?;
                return Ok(old);
            }
            drop(fs::remove_dir_all(&new));
        }
        Err(io::Error::other(format!("failed to copy {}; is it full?", old.display())))
    }

    /// Makes everything durable.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.flushes += 1;
        self.durable = SyncedLog::read(&self.directory())?;
        Ok(())
    }

    pub(super) fn lose_unsynced(&mut self, random: &mut StdRng) -> io::Result<()> {
        self.power_losses += 1;
        self.durable.lose_unsynced(&self.directory(), random)?;
        self.flush()
    }
}

/// Blocks the calling thread for one sync of `directory`.
pub(super) fn sync(machine: &Machine, directory: &Path, latency: Duration) -> io::Result<()> {
    let root = machine.directory();
    let written = (directory == root.join(LOG)).then(|| SyncedLog::read(&root)).transpose()?;
    let flushes = machine.disk().flushes;
    let slower = machine.find(|condition| match condition {
        Condition::Disk(DiskFault::Slow { ms }) => Some(Duration::from_millis(*ms)),
        _ => None,
    });
    let latency = latency + slower.unwrap_or_default();
    if !latency.is_zero() {
        quorate_host::sleep(latency);
    }
    while machine.has(&Condition::Disk(DiskFault::Hung)) {
        quorate_host::sleep(HANG_POLL_INTERVAL);
    }
    if machine.has(&Condition::Disk(DiskFault::Failing)) {
        return Err(nix::errno::Errno::EIO.into());
    }
    let mut disk = machine.disk();
    // A flush in the meantime has made something newer durable, such as a damage.
    if let Some(written) = written.filter(|_| disk.flushes == flushes) {
        disk.durable = written;
    }
    Ok(())
}

/// The paths below a directory, relative to it, with the length of each file.
type Tree = BTreeMap<PathBuf, Option<u64>>;

fn tree(root: &Path) -> io::Result<Tree> {
    let (mut tree, mut directories) = (Tree::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let (path, metadata) = (directory.join(entry.file_name()), entry.metadata()?);
            directories.extend(metadata.is_dir().then(|| path.clone()));
            tree.insert(path, metadata.is_file().then_some(metadata.len()));
        }
    }
    Ok(tree)
}

fn copy(from: &Path, to: &Path, tree: &Tree) -> io::Result<()> {
    fs::create_dir(to)?;
    tree.iter().try_for_each(|(path, length)| match length {
        Some(_) => fs::copy(from.join(path), to.join(path)).map(drop),
        None => fs::create_dir(to.join(path)),
    })
}
