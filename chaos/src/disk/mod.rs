//! Simulated disk for fault injection: a FUSE file system that holds a master's data directory.
//!
//! It tracks what would survive a power loss: the bytes of each file as of its last `fsync` or
//! `fdatasync`, and the directory entries according to [`NameDurability`].

mod contents;
mod filesystem;
mod mounts;
mod tree;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use anyhow::{Context as _, Result};
use fuser::{BackgroundSession, Config, MountOption};
use parking_lot::Mutex;
use rand::Rng;

use crate::plan::Torn;
use filesystem::FuseDisk;
pub use mounts::unmount_stale;
pub use tree::NameDurability;
use tree::Tree;

/// Calls that the disk serves at a time: a slow sync delays no read.
const THREADS: usize = 4;

/// What the control and the kernel's side of a disk share.
#[derive(Debug)]
struct Shared {
    tree: Mutex<Tree>,
    syncs: AtomicU64,
    sync_delay_ms: AtomicU64,
    syncs_fail: AtomicBool,
    writes_fail: AtomicBool,
    /// Bytes that files may still grow by; `u64::MAX`: as they like.
    room: AtomicU64,
}

/// A fault of a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Each sync fails with EIO, and loses what it should have written.
    SyncsFail,
    /// Each write fails with EIO.
    WritesFail,
    /// Files may grow by so many bytes, then writes fail with ENOSPC.
    Full {
        /// Bytes.
        room: u64,
    },
    /// Each sync takes longer by this much.
    SlowSyncs(Duration),
}

/// A mounted disk. Dropping it unmounts it; what it held is gone.
#[derive(Debug)]
pub struct Disk {
    at: PathBuf,
    shared: Arc<Shared>,
    /// `None` only while it is dropped.
    session: Option<BackgroundSession>,
    _dir: tempfile::TempDir,
}

impl Disk {
    /// Mounts a disk at the directory `at`. What is in the directory is copied onto it, and is
    /// hidden as long as the disk is mounted.
    ///
    /// # Errors
    /// When the directory cannot be read, or nothing can be mounted: that needs `/dev/fuse` and
    /// the right to mount.
    pub fn mount(at: &Path, names: NameDurability) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("quorate-disk-").tempdir()?;
        let mut tree = Tree::new(dir.path(), names)?;
        tree.import(at).with_context(|| format!("failed to copy {}", at.display()))?;
        let shared = Arc::new(Shared {
            tree: Mutex::new(tree),
            syncs: AtomicU64::new(0),
            sync_delay_ms: AtomicU64::new(0),
            syncs_fail: AtomicBool::new(false),
            writes_fail: AtomicBool::new(false),
            room: AtomicU64::new(u64::MAX),
        });
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName(mounts::source()),
            MountOption::Subtype("quorate".to_owned()),
            MountOption::NoAtime,
        ];
        config.n_threads = Some(THREADS);
        let served = FuseDisk(Arc::clone(&shared));
        let session = fuser::spawn_mount(served, at, &config).with_context(|| {
            format!(
                "failed to mount a simulated disk at {} (needs root and /dev/fuse)",
                at.display()
            )
        })?;
        Ok(Self { at: at.to_owned(), shared, session: Some(session), _dir: dir })
    }

    /// The power fails. Nobody may have files open any more. What was not synced is gone, but for
    /// what `torn` leaves of it.
    pub fn crash(&self, torn: Torn, random: &mut impl Rng) -> Result<()> {
        Ok(self.shared.tree.lock().crash(torn, random)?)
    }

    /// Everything that was written is on the disk, as after a while on a machine that runs.
    pub fn sync_all(&self) {
        self.shared.tree.lock().sync_all();
    }

    /// Flips one bit in a file of a database; says where. `None` when there is no such file.
    pub fn flip_bit(&self, random: &mut impl Rng) -> Result<Option<String>> {
        Ok(self.shared.tree.lock().flip_bit(random)?)
    }

    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.shared.syncs.load(Relaxed)
    }

    pub fn inject(&self, disk_fault: DiskFault) {
        let shared = &self.shared;
        match disk_fault {
            DiskFault::SyncsFail => shared.syncs_fail.store(true, Relaxed),
            DiskFault::WritesFail => shared.writes_fail.store(true, Relaxed),
            DiskFault::Full { room } => shared.room.store(room, Relaxed),
            DiskFault::SlowSyncs(delay) => {
                let delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
                shared.sync_delay_ms.store(delay, Relaxed);
            }
        }
    }

    pub fn heal(&self) {
        self.shared.syncs_fail.store(false, Relaxed);
        self.shared.writes_fail.store(false, Relaxed);
        self.shared.room.store(u64::MAX, Relaxed);
        self.shared.sync_delay_ms.store(0, Relaxed);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // First: a process that still has files open cannot keep it mounted.
        if let Err(error) = mounts::unmount(&self.at) {
            eprintln!("failed to unmount {}: {error}", self.at.display());
        }
        drop(self.session.take());
    }
}
