//! Replacement of a directory's content, and the journal that makes it resumable. No container may
//! use either directory meanwhile.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::mount_table::MountTable;
use crate::{PRIVATE_FILE_MODE, mark, safe_path};

const JOURNALS_DIR: &str = "pins";
const COPY_TIMEOUT: &str = "24h";

/// An open, locked directory, which stays the same if its path is replaced.
pub struct Directory(File);

impl Directory {
    /// # Errors
    /// If it is not a directory, has a mount in it, or is still being copied to.
    pub fn open(path: &Path) -> io::Result<Self> {
        let directory = Self(File::open(path.join("."))?);
        let real = directory.path().canonicalize()?;
        let table = MountTable::own()?;
        if let Some(mount) = table.iter().find(|m| m.path != real && m.path.starts_with(&real)) {
            let text = format!("{} is a mount point; unmount it", mount.path.display());
            return Err(io::Error::other(text));
        }
        if matches!(directory.0.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(io::Error::other("waiting for an earlier copy to exit"));
        }
        Ok(directory)
    }

    /// A path to it that is also valid in child processes.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}/.", std::process::id(), self.0.as_raw_fd()).into()
    }

    /// Identifies it across reboots.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn inode(&self) -> io::Result<String> {
        mark::inode(&self.0)
    }

    /// Durably replaces its content, owner and mode with those of `source`, following no symlink in
    /// either. Returns its new mark.
    ///
    /// # Errors
    /// If the copy fails. The content is then incomplete.
    pub fn fill_from(&self, source: &Self) -> io::Result<String> {
        let path = self.path();
        mark::renew(&path)?;
        for entry in fs::read_dir(&path)? {
            safe_path::remove(&entry?.path())?;
        }
        let copied = Command::new("timeout")
            .args([COPY_TIMEOUT, "cp", "-a"])
            .args([source.path(), self.path()])
            // A copy that outlives the agent keeps the lock.
            .stdin(self.0.try_clone()?)
            .output()?;
        if !copied.status.success() {
            let errors = String::from_utf8_lossy(&copied.stderr);
            let first = errors.lines().next().unwrap_or_default();
            return Err(io::Error::other(format!("cp failed ({}): {first}", copied.status)));
        }
        nix::unistd::syncfs(&self.0)?;
        mark::renew(&path)
    }
}

/// The record that a directory's own content has been saved, and a PV's is taking its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Journal {
    /// The PV's uid.
    pub volume: String,
    /// See [`Directory::inode`].
    pub inode: String,
    /// The directory's mark, once the copy is complete.
    pub mark: Option<String>,
}

impl Journal {
    /// The file of a directory's journal.
    #[must_use]
    pub fn file(data_dir: &Path, directory: &str) -> PathBuf {
        let hash = quorate_objects::fnv(directory.as_bytes());
        data_dir.join(JOURNALS_DIR).join(format!("{hash:016x}"))
    }

    /// A damaged journal reads as the incomplete copy of an unknown PV.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn read(file: &Path) -> io::Result<Option<Self>> {
        let bytes = match fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let mut words = text.split_whitespace().map(str::to_owned);
        let (volume, inode) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        Ok(Some(Self { volume, inode, mark: words.next() }))
    }

    /// # Errors
    /// If the file system fails.
    pub fn write(&self, file: &Path) -> io::Result<()> {
        let directory = file.parent().unwrap_or(file);
        fs::create_dir_all(directory)?;
        sync_parent(directory)?;
        let text = [self.volume.as_str(), &self.inode, self.mark.as_deref().unwrap_or_default()];
        quorate_fs_util::replace_file(file, text.join(" ").as_bytes(), PRIVATE_FILE_MODE)
    }

    /// # Errors
    /// If the file system fails.
    pub fn remove(file: &Path) -> io::Result<()> {
        safe_path::remove(file)?;
        sync_parent(file)
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

#[cfg(test)]
#[path = "exchange_test.rs"]
mod tests;
