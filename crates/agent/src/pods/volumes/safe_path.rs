//! Safe path operations for directories that containers can write to: resolve, create, walk and
//! remove paths without following a symlink out of the directory, at any nesting depth.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use nix::fcntl::OFlag;

/// Mode bits that new directories inherit from the volume: permissions and setgid.
const INHERITED_MODE_BITS: u32 = 0o2777;

fn outside() -> io::Error {
    io::Error::other("the path must stay inside its volume")
}

/// Where `path` leads in the directory `root`, with links followed. What is not there (yet) is named
/// as if it were.
///
/// # Errors
/// When it leads out of the directory.
pub fn find(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let root = root.canonicalize()?;
    let mut real = root.clone();
    for part in path.components() {
        match part {
            Component::Normal(name) => real.push(name),
            Component::CurDir => continue,
            _ => return Err(outside()),
        }
        match real.canonicalize() {
            Ok(found) if found.starts_with(&root) => real = found,
            Ok(_) => return Err(outside()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(real)
}

/// [`find`], with the directories made that are missing. Whoever may use the volume may use them.
///
/// # Errors
/// When it leads out of the directory: then nothing is made. When the disk refuses.
pub fn make(root: &Path, path: &Path) -> io::Result<PathBuf> {
    open(root, path).map(|(real, _)| real)
}

/// [`make`], with a descriptor that stays inside the volume whatever happens to the path later.
pub(super) fn open(root: &Path, path: &Path) -> io::Result<(PathBuf, PathFd)> {
    let real = find(root, path)?;
    let root = root.canonicalize()?;
    let mode = fs::metadata(&root)?.mode() & INHERITED_MODE_BITS;
    let mut at = PathFd::open(&root)?;
    // All links are followed by now. One that is met here was put there meanwhile, or leads nowhere.
    for part in real.strip_prefix(&root).map_err(|_| outside())? {
        let next = at.path().join(part);
        at = match PathFd::open(&next) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir(&next)?;
                let made = PathFd::open(&next)?;
                fs::set_permissions(made.path(), Permissions::from_mode(mode))?;
                made
            }
            found => found?,
        };
    }
    Ok((real, at))
}

/// Removes what is at `path` with everything in it; fine when there is nothing. Links are removed
/// and not followed, and mounts below `path` are not entered.
///
/// A container can make a tree that is deeper than a path can be long, than the stack has room for
/// calls, and than this process may open files. So only one directory is open, and from there it
/// goes down and up again.
///
/// # Errors
/// When the disk refuses, or when somebody else changes the tree. What is gone by then stays gone.
pub fn remove(path: &Path) -> io::Result<()> {
    let found = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    if !found.is_dir() {
        return fs::remove_file(path);
    }
    let mut at = PathFd::open(path)?;
    let mut way = vec![Level::clear(&at, OsString::new())?];
    while let Some(level) = way.last_mut() {
        if let Some(name) = level.left.pop() {
            let below = at.path().join(&name);
            // Unlike the device number, this also detects a bind mount of the same file system.
            match fs::remove_dir(&below) {
                Ok(()) => continue,
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    let text =
                        format!("{name:?} in {} is a mount point; unmount it", path.display());
                    return Err(io::Error::new(error.kind(), text));
                }
                Err(_) => {}
            }
            at = PathFd::open(&below)?;
            way.push(Level::clear(&at, name)?);
            continue;
        }
        let empty = way.pop().map(|level| level.name).unwrap_or_default();
        if let Some(above) = way.last() {
            at = at.parent(above)?;
            fs::remove_dir(at.path().join(empty))?;
        }
    }
    fs::remove_dir(path)
}

/// Calls `visit` for `root` and everything in it, and enters a directory if that returns true. Symlinks
/// are not followed, and entries that vanish are skipped. The path given to `visit` goes through a
/// descriptor of the entry's directory, so only its last component can be replaced meanwhile.
///
/// # Errors
/// The first error of `visit`, or when a directory is moved during the walk.
pub fn walk(
    root: &Path,
    mut visit: impl FnMut(&Path, &fs::Metadata) -> io::Result<bool>,
) -> io::Result<()> {
    let Ok(found) = fs::symlink_metadata(root) else { return Ok(()) };
    if !visit(root, &found)? || !found.is_dir() {
        return Ok(());
    }
    let mut list = |directory: &PathFd| -> io::Result<Level> {
        let mut left = Vec::new();
        for entry in fs::read_dir(directory.path()).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            if visit(&entry.path(), &found)? && found.is_dir() {
                left.push(entry.file_name());
            }
        }
        Ok(Level { name: OsString::new(), identity: directory.identity()?, left })
    };
    let mut at = PathFd::open(root)?;
    let mut way = vec![list(&at)?];
    while let Some(level) = way.last_mut() {
        if let Some(name) = level.left.pop() {
            let Ok(below) = PathFd::open(&at.path().join(name)) else { continue };
            let level = list(&below)?;
            // A leaf needs no way back, which an unreadable directory would not have.
            if !level.left.is_empty() {
                way.push(level);
                at = below;
            }
            continue;
        }
        way.pop();
        if let Some(above) = way.last() {
            at = at.parent(above)?;
        }
    }
    Ok(())
}

/// A directory on the way to the current one.
struct Level {
    /// In the one above.
    name: OsString,
    identity: (u64, u64),
    /// The directories in it that have not been entered yet.
    left: Vec<OsString>,
}

impl Level {
    /// Removes from a directory all that is none.
    fn clear(folder: &PathFd, name: OsString) -> io::Result<Self> {
        let mut left = Vec::new();
        for entry in fs::read_dir(folder.path())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                left.push(entry.file_name());
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { name, identity: folder.identity()?, left })
    }
}

/// An `O_PATH` descriptor: its /proc path refers to the same file even if the original path is
/// replaced.
pub(super) struct PathFd(File);

impl PathFd {
    /// # Errors
    /// When it is a link, too.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW;
        let file = OpenOptions::new().read(true).custom_flags(flags.bits()).open(path)?;
        if file.metadata()?.is_symlink() { Err(outside()) } else { Ok(Self(file)) }
    }

    pub(super) fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }

    /// A directory that was moved has another parent, perhaps outside the tree.
    fn parent(&self, expected: &Level) -> io::Result<Self> {
        let parent = Self::open(&self.path().join(".."))?;
        if parent.identity()? != expected.identity {
            return Err(io::Error::other("a directory was moved during the operation"));
        }
        Ok(parent)
    }

    /// Device and number: nothing else has both.
    fn identity(&self) -> io::Result<(u64, u64)> {
        let found = self.0.metadata()?;
        Ok((found.dev(), found.ino()))
    }
}

#[cfg(test)]
#[path = "safe_path_test.rs"]
mod tests;
