//! Safe path operations for directories that containers can write to: resolve, create, walk and
//! remove paths without following a symlink out of the directory, at any nesting depth.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use nix::fcntl::OFlag;

/// Mode bits that new directories inherit from the volume: permissions, setgid and sticky.
const INHERITED_MODE_BITS: u32 = 0o3777;

fn outside() -> io::Error {
    io::Error::other("the path must stay inside its volume")
}

/// Resolves `path` within `root`, following symlinks. Components that do not exist yet are appended
/// unchanged.
///
/// # Errors
/// If the path escapes `root`.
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

/// Like [`find`], but creates missing directories, with the same permissions as `root`.
///
/// # Errors
/// If the path escapes `root`, in which case nothing is created, or if creating a directory fails.
pub fn make(root: &Path, path: &Path) -> io::Result<PathBuf> {
    open(root, path).map(|(real, _)| real)
}

/// Like [`make`], but also returns a descriptor that stays inside the volume even if the path is
/// replaced later.
pub fn open(root: &Path, path: &Path) -> io::Result<(PathBuf, PathFd)> {
    let real = find(root, path)?;
    let root = root.canonicalize()?;
    let mode = fs::metadata(&root)?.mode() & INHERITED_MODE_BITS;
    let mut at = PathFd::open(&root)?;
    // `find` resolved all symlinks, so any symlink here is dangling or was created concurrently,
    // and is rejected.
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

/// Removes `path` recursively; a missing path is not an error. Symlinks are removed but not
/// followed, and mounts below `path` are not entered.
///
/// A container can create a tree deep enough to exceed `PATH_MAX`, the stack and the file
/// descriptor limit. The traversal is therefore iterative and keeps only one directory open.
///
/// # Errors
/// If a removal fails, or the tree is modified concurrently. The tree may then be partly removed.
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
            // `rmdir` fails with EBUSY on a mount point. Unlike comparing device numbers, this also
            // detects a bind mount of the same file system.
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
/// If `visit` fails, or a directory is moved during the walk.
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
            // Do not descend into a leaf directory: if it is unreadable, there is no way back up
            // through `..`.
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

/// A directory on the traversal stack.
struct Level {
    /// The directory's name in its parent.
    name: OsString,
    identity: (u64, u64),
    /// Subdirectories that have not been visited yet.
    left: Vec<OsString>,
}

impl Level {
    /// Removes everything in a directory except its subdirectories, which are left to visit.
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
pub struct PathFd(File);

impl PathFd {
    /// # Errors
    /// If the path cannot be opened or is a symlink.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW;
        let file = OpenOptions::new().read(true).custom_flags(flags.bits()).open(path)?;
        if file.metadata()?.is_symlink() { Err(outside()) } else { Ok(Self(file)) }
    }

    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }

    /// Opens the parent directory and checks that it is `expected`. A directory that was moved has
    /// another parent, possibly outside the tree.
    fn parent(&self, expected: &Level) -> io::Result<Self> {
        let parent = Self::open(&self.path().join(".."))?;
        if parent.identity()? != expected.identity {
            return Err(io::Error::other("a directory was moved during the operation"));
        }
        Ok(parent)
    }

    /// The device and inode numbers, which uniquely identify the file.
    fn identity(&self) -> io::Result<(u64, u64)> {
        let found = self.0.metadata()?;
        Ok((found.dev(), found.ino()))
    }
}

#[cfg(test)]
#[path = "safe_path_test.rs"]
mod tests;
