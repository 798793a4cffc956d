//! The directory for the files of a run or a campaign, and the removal of abandoned ones.

use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use nix::unistd::geteuid;
use tempfile::TempDir;

const PREFIX: &str = "quorate-simulator-";
/// Created once the directory is locked, so that a new directory is not taken for an abandoned one.
const MARKER: &str = "claimed";

/// A directory that is removed when dropped. If its process is killed, a later process removes it.
pub struct Scratch {
    directory: TempDir,
    /// Shows that the owner is alive. Its PID could not, as it may be in another PID namespace.
    _lock: File,
}

impl Scratch {
    /// Removes the abandoned directories in `parent`, and creates a new one there.
    pub fn create(parent: &Path) -> Result<Self> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            // What cannot be removed does not hinder this process.
            drop(remove_if_abandoned(&entry));
        }
        Self::claim(parent).with_context(|| format!("--scratch {}", parent.display()))
    }

    fn claim(parent: &Path) -> io::Result<Self> {
        let prefix = format!("{PREFIX}{}-", std::process::id());
        let directory = tempfile::Builder::new().prefix(&prefix).tempdir_in(parent)?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        fs::write(directory.path().join(MARKER), "")?;
        Ok(Self { directory, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn remove_if_abandoned(entry: &DirEntry) -> io::Result<()> {
    let (path, metadata) = (entry.path(), entry.metadata()?);
    let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX)
        && metadata.is_dir()
        && metadata.uid() == geteuid().as_raw()
        && path.join(MARKER).exists();
    if is_ours && File::open(&path)?.try_lock().is_ok() {
        fs::remove_dir_all(path)?;
    }
    Ok(())
}
