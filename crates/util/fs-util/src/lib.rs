//! Atomic, durable file replacement: readers see the old content or the new, never a partial write.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// How long to wait for the directory lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Replaces a file's content in one step, which survives a loss of power: who reads it finds the old
/// content or the new one. `mode` says who may do that, as for `chmod`.
///
/// # Errors
/// When a write fails, or another process holds the directory lock for too long. The old content is
/// then still in place.
pub fn replace_file(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    DirectoryLock::beside(path)?.write(path, content, Access { mode, owner: None })
}

/// Like [`replace_file`], for content that is too large to assemble in memory first.
///
/// # Errors
/// As for [`replace_file`], or when `fill` fails.
pub fn replace_file_with(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    DirectoryLock::beside(path)?.write_with(path, Access { mode, owner: None }, fill)
}

/// Like [`replace_file`], but keeps the owner and mode of the file that it replaces. A new file
/// gets `mode` and the owner of its directory, so that a service can read what root wrote for it.
///
/// # Errors
/// As for [`replace_file`].
pub fn replace_file_keeping_owner(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    DirectoryLock::beside(path)?.write(path, content, Access::of(path, mode)?)
}

/// The mode and owner of a file to be written.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    mode: u32,
    /// User and group. `None`: the writer's, and the umask applies to `mode`.
    owner: Option<(u32, u32)>,
}

impl Access {
    /// That of the file at `path`; if there is none, `mode` and the owner of its directory.
    ///
    /// # Errors
    /// When the file or its directory cannot be examined.
    pub fn of(path: &Path, mode: u32) -> io::Result<Self> {
        let (mode, owner) = match fs::metadata(path) {
            Ok(file) => (file.mode() & 0o777, file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                (mode, fs::metadata(directory_of(path))?)
            }
            Err(error) => return Err(error),
        };
        Ok(Self { mode, owner: Some((owner.uid(), owner.gid())) })
    }

    fn apply(self, file: &File) -> io::Result<()> {
        let Some((user, group)) = self.owner else { return Ok(()) };
        // Only root may give a file away, but its owner may still choose the group.
        if fchown(file, Some(user), Some(group)).is_err() {
            let _ = fchown(file, None, Some(group));
        }
        file.set_permissions(Permissions::from_mode(self.mode))
    }
}

/// The exclusive right to replace files in a directory, for changes that span several files. It is
/// not reentrant: its holder must not call [`replace_file`] for the same directory.
#[derive(Debug)]
pub struct DirectoryLock(File);

impl DirectoryLock {
    /// Locks the directory that contains `path`, until the value is dropped.
    ///
    /// # Errors
    /// When the directory cannot be opened, or another process holds the lock for too long.
    pub fn beside(path: &Path) -> io::Result<Self> {
        let directory = File::open(directory_of(path))?;
        lock(&directory)?;
        Ok(Self(directory))
    }

    /// Replaces a file of the locked directory, atomically and durably.
    ///
    /// # Errors
    /// When a write fails. The old content is then still in place.
    pub fn write(&self, path: &Path, content: &[u8], access: Access) -> io::Result<()> {
        self.write_with(path, access, |file| file.write_all(content))
    }

    fn write_with(
        &self,
        path: &Path,
        access: Access,
        fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        // Writers take turns, so one temporary name is enough, and a process that is killed leaves
        // at most one such file.
        let temporary = path.with_extension("new");
        match fs::remove_file(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file =
            OpenOptions::new().write(true).create_new(true).mode(access.mode).open(&temporary)?;
        access.apply(&file)?;
        let mut buffered = BufWriter::new(&file);
        fill(&mut buffered)?;
        buffered.flush()?;
        file.sync_all()?;
        self.rename(&temporary, path)
    }

    /// Renames a file within the locked directory, durably.
    ///
    /// # Errors
    /// When the file system refuses.
    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        self.0.sync_all()
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whoever may read a folder may lock it: nobody shall keep us waiting for ever.
fn lock(folder: &File) -> io::Result<()> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match folder.try_lock() {
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                thread::sleep(LOCK_POLL_INTERVAL)
            }
            Err(TryLockError::WouldBlock) => {
                let text = "timed out waiting for another process's lock on the directory";
                return Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            Err(TryLockError::Error(error)) => return Err(error),
            Ok(()) => return Ok(()),
        }
    }
}

#[cfg(test)]
#[path = "atomic_write_test.rs"]
mod tests;
