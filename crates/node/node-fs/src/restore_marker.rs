//! The restore marker: a file in a volume's root from its restore until an application first gets it.
//!
//! It travels with the data through moves and backups, so no outdated record elsewhere can make a
//! restore hook run again. Its lines are facts, which are appended. Containers can change it.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;

use crate::{PRIVATE_FILE_MODE, safe_path};

pub const NAME: &str = ".quorate-restored";
const MAX_BYTES: u64 = 64 * 1024;

/// Files changed while the backup was made, or may have.
const CHANGED: &str = "changed";
/// Followed by the [`fingerprint`] of the restored files, or of what a successful hook has left.
const FILES: &str = "files ";
/// A hook or an init container may have modified them.
const BEGUN: &str = "begun";
/// Followed by a writer that [`Marker::begin`] has admitted.
const WRITER: &str = "writer ";
/// Followed by the name of a container whose hook has succeeded.
const DONE: &str = "done ";
/// Followed by the node on which a hook may be running. Only ever the last line.
const RUNNING: &str = "\nrunning ";
/// Followed by the [`fingerprint`] after a hook's failure. Only ever the last line.
const FAILED: &str = "\nfailed ";

/// Marks a volume whose files have just been restored. The caller syncs its file system.
///
/// # Errors
/// If the file system fails.
pub fn write(root: &File, mut changed: bool) -> io::Result<()> {
    let root = path_of(root).join(".");
    // A backup of a volume that still awaited its hook is no better than the backup before it.
    if let Some(earlier) = Marker::open(&root)? {
        changed |= earlier.has(BEGUN) || (earlier.is_changed() && earlier.is_untouched()?);
    }
    let path = root.join(NAME);
    safe_path::remove(&path)?;
    let quality = if changed { CHANGED } else { "consistent" };
    let text = format!("{FILES}{}\n{quality}", fingerprint(&root)?);
    let mut file =
        File::options().write(true).create_new(true).mode(PRIVATE_FILE_MODE).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// # Errors
/// If the file system fails.
pub fn exists(root: &Path) -> io::Result<bool> {
    Ok(find(root)?.is_some())
}

/// Follows no symlink, and opens no device or FIFO.
fn find(root: &Path) -> io::Result<Option<File>> {
    let flags = (OFlag::O_PATH | OFlag::O_NOFOLLOW).bits();
    match File::options().read(true).custom_flags(flags).open(root.join(NAME)) {
        Ok(found) => Ok(found.metadata()?.is_file().then_some(found)),
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}

fn path_of(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// A hash of the regular files' names, sizes and modification times, which a move preserves.
fn fingerprint(root: &Path) -> io::Result<u64> {
    const MAX_PATH_BYTES: usize = 2048;
    let (mut sum, mut pending) = (0_u64, vec![PathBuf::new()]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let (path, found) = (directory.join(entry.file_name()), entry.metadata()?);
            if found.is_dir() && path.as_os_str().len() < MAX_PATH_BYTES {
                pending.push(path);
            } else if found.is_file() && found.len() > 0 && path != Path::new(NAME) {
                // Empty files are left out, because the engine creates them as mount points.
                let text = format!("{} {} {}", found.len(), found.mtime(), path.display());
                sum = sum.wrapping_add(quorate_objects::fnv(text.as_bytes()));
            }
        }
    }
    Ok(sum)
}

/// A marker, locked until it is dropped. Every change is durable when it returns.
pub struct Marker {
    root: PathBuf,
    file: File,
    text: String,
}

impl Marker {
    /// # Errors
    /// `WouldBlock` if it is locked, or if the file system fails.
    pub fn open(root: &Path) -> io::Result<Option<Self>> {
        let Some(found) = find(root)? else { return Ok(None) };
        let file = File::options().read(true).append(true).open(path_of(&found))?;
        // Where there are no locks, `running_on` remains.
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(ErrorKind::WouldBlock.into());
        }
        let mut bytes = Vec::new();
        (&file).take(MAX_BYTES).read_to_end(&mut bytes)?;
        let text = String::from_utf8(bytes).unwrap_or_default();
        // The lock's previous holder may have removed it.
        Ok(exists(root)?.then(|| Self { root: root.to_owned(), file, text }))
    }

    /// Whether the backup may be inconsistent.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        self.has(CHANGED)
    }

    #[must_use]
    pub fn is_done(&self, container: &str) -> bool {
        self.has(&format!("{DONE}{container}"))
    }

    /// The node that has started a hook, and has not seen it exit.
    #[must_use]
    pub fn running_on(&self) -> Option<&str> {
        self.text.split_once(RUNNING).map(|(_, node)| node)
    }

    /// Allows `writer` to change the files, while no hook runs. Returns false if they have changes that
    /// may be another's: Docker Compose and the agents of release 0.3 do not know markers.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn begin(&mut self, writer: &str) -> io::Result<bool> {
        let writer = format!("{WRITER}{writer}");
        if let Some(start) = self.text.find(FAILED) {
            if !self.text.ends_with(&format!("{FAILED}{}", fingerprint(&self.root)?)) {
                return Ok(false);
            }
            self.text.truncate(start);
            self.file.set_len(start as u64)?;
        } else if !(self.has(&writer) || self.is_untouched()?) {
            return Ok(false);
        }
        self.set_running_on(None)?;
        if !self.has(&writer) {
            self.append(&format!("\n{BEGUN}\n{writer}"))?;
        }
        Ok(true)
    }

    /// Records the files as a failed hook has left them, so that [`Self::begin`] notices other changes.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn set_failed(&mut self) -> io::Result<()> {
        nix::unistd::syncfs(&self.file)?;
        self.set_running_on(None)?;
        self.append(&format!("{FAILED}{}", fingerprint(&self.root)?))
    }

    /// # Errors
    /// If the file system fails.
    pub fn set_running_on(&mut self, node: Option<&str>) -> io::Result<()> {
        if let Some(start) = self.text.find(RUNNING) {
            self.text.truncate(start);
            self.file.set_len(start as u64)?;
        }
        self.append(&node.map(|node| format!("{RUNNING}{node}")).unwrap_or_default())
    }

    /// Syncs what the container's hook has written, and then records its success.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn set_done(&mut self, container: &str) -> io::Result<()> {
        nix::unistd::syncfs(&self.file)?;
        self.set_running_on(None)?;
        self.append(&format!("\n{FILES}{}\n{DONE}{container}", fingerprint(&self.root)?))
    }

    /// # Errors
    /// If the file system fails.
    pub fn remove(&self) -> io::Result<()> {
        fs::remove_file(self.root.join(NAME))?;
        File::open(&self.root)?.sync_all()
    }

    fn is_untouched(&self) -> io::Result<bool> {
        Ok(self.has(&format!("{FILES}{}", fingerprint(&self.root)?)))
    }

    fn has(&self, fact: &str) -> bool {
        self.text.lines().any(|line| line == fact)
    }

    fn append(&mut self, text: &str) -> io::Result<()> {
        self.file.write_all(text.as_bytes())?;
        self.text.push_str(text);
        self.file.sync_all()
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        // Closing is not enough while a forked child has the descriptor.
        let _ = self.file.unlock();
    }
}

#[cfg(test)]
#[path = "restore_marker_test.rs"]
mod tests;
