//! Volume marks: the node's half of a volume's identity.
//!
//! A mark is a random extended attribute of the volume's root, which containers can neither see nor
//! change. Where that cannot be set, the root's inode stands in. Inodes are not stable on every file
//! system, so another one is a loss only if it is empty.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_objects::volume_identity::{Cause, Identity};
use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;

const MARK: &str = "trusted.quorate.volume";
const SUPERSEDED: &str = "trusted.quorate.superseded";
const INODE_PREFIX: &str = "inode-";
/// The mark of a volume of which the agent knows only that it exists.
const UNSEEN: &str = "unseen";
/// A new file system has this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// What a node has of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Its data, with this durable mark.
    Present(String),
    Lost(Cause),
    /// Nothing that needs an identity yet.
    Blank,
}

impl Verdict {
    /// For a volume that does not exist.
    #[must_use]
    pub fn absent(identity: &Identity) -> Self {
        if identity.unused { Self::Blank } else { Self::Lost(Cause::Missing) }
    }

    /// For a volume that the agent cannot look into.
    ///
    /// # Errors
    /// If it has a mark that would have to be read.
    pub fn unseen(identity: &Identity) -> io::Result<Self> {
        let mark = identity.mark.as_deref().unwrap_or(UNSEEN);
        if mark == UNSEEN || mark.starts_with(INODE_PREFIX) {
            return Ok(Self::Present(mark.to_owned()));
        }
        Err(io::Error::other("its mark cannot be read; run the agent as root, on Docker's machine"))
    }
}

/// Compares `path` with `identity`, and brings its marks up to date. An empty directory, which may
/// be the mount point of an absent disk, gets its first mark only if it `is_needed` by a pod.
///
/// # Errors
/// If the file system fails, which says nothing about the data.
pub fn check(path: &Path, identity: &Identity, is_needed: bool) -> io::Result<Verdict> {
    let open = |found: fs::Metadata| {
        (found.is_dir() || found.is_file()).then(|| File::open(path)).transpose()
    };
    let root = match fs::metadata(path).and_then(open) {
        Ok(Some(root)) => root,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Verdict::absent(identity));
        }
        Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
        _ => return Verdict::unseen(identity),
    };
    let is_retired = attribute(&root, SUPERSEDED)?.is_some();
    let is_superseded = identity.superseded.is_some();
    let mark = match &identity.mark {
        Some(mark) if !has_mark(path, &root, mark)? => {
            let cause = if is_empty(path)? { Cause::Missing } else { Cause::Unmarked };
            return Ok(Verdict::Lost(cause));
        }
        _ if is_retired && !is_superseded && !identity.revived => {
            return Ok(Verdict::Lost(Cause::Stale));
        }
        Some(mark) => mark.clone(),
        None if !is_needed && is_empty(path)? => return Ok(Verdict::Blank),
        // The superseded PV may still exist, and must not recognise it again.
        None if is_retired => return renew(path).map(Verdict::Present),
        // Several PVs may name one directory, and then share its mark.
        None => write_mark(path, &root, XattrFlags::CREATE)?,
    };
    if is_retired != is_superseded && attribute(&root, MARK)?.is_some() {
        set_superseded(&root, is_superseded)?;
    }
    Ok(Verdict::Present(mark))
}

/// Gives a directory whose content is replaced a new mark.
///
/// # Errors
/// If the file system fails.
pub fn renew(path: &Path) -> io::Result<String> {
    let root = File::open(path)?;
    let mark = write_mark(path, &root, XattrFlags::empty())?;
    if attribute(&root, SUPERSEDED)?.is_some() {
        set_superseded(&root, false)?;
    }
    Ok(mark)
}

/// Whether a file has no content, or a directory nothing that a new file system would not.
///
/// # Errors
/// If it cannot be read.
pub fn is_empty(path: &Path) -> io::Result<bool> {
    let found = fs::metadata(path)?;
    if !found.is_dir() {
        return Ok(found.len() == 0);
    }
    for entry in fs::read_dir(path)? {
        if entry?.file_name() != LOST_AND_FOUND {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Inode numbers are reused, but not with the same time of birth.
pub(crate) fn inode(root: &File) -> io::Result<String> {
    let found = root.metadata()?;
    let born = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(format!("{INODE_PREFIX}{}-{}", found.ino(), born.unwrap_or_default().as_nanos()))
}

fn has_mark(path: &Path, root: &File, mark: &str) -> io::Result<bool> {
    if mark.starts_with(INODE_PREFIX) {
        return Ok(inode(root)? == mark || !is_empty(path)?);
    }
    Ok(mark == UNSEEN || attribute(root, MARK)?.as_deref() == Some(mark))
}

fn write_mark(path: &Path, root: &File, flags: XattrFlags) -> io::Result<String> {
    let new = format!("{:032x}", rand::random::<u128>());
    // Editors replace a single file, without its attributes.
    let is_set = root.metadata()?.is_dir()
        && matches!(fsetxattr(root, MARK, new.as_bytes(), flags), Ok(()) | Err(Errno::EXIST));
    // Docker does not sync the directories that it creates.
    for directory in path.canonicalize()?.ancestors() {
        use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
        match File::open(directory).and_then(|directory| directory.sync_all()) {
            Err(e) if matches!(e.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem) => {}
            synced => synced?,
        }
    }
    attribute(root, MARK)?.filter(|_| is_set).map_or_else(|| inode(root), Ok)
}

fn set_superseded(root: &File, is_superseded: bool) -> io::Result<()> {
    if is_superseded {
        fsetxattr(root, SUPERSEDED, b"true", XattrFlags::empty())?;
    } else {
        fremovexattr(root, SUPERSEDED)?;
    }
    root.sync_all()
}

fn attribute(root: &File, name: &str) -> io::Result<Option<String>> {
    let mut value = [0_u8; 64];
    match fgetxattr(root, name, &mut value[..]) {
        Ok(length) => Ok(Some(String::from_utf8_lossy(&value[..length]).into_owned())),
        Err(Errno::NODATA | Errno::NOTSUP | Errno::PERM | Errno::ACCESS) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
#[path = "mark_test.rs"]
mod tests;
