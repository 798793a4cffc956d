//! A node's file systems: private directories, safe paths and the mount table.
//!
//! Each data directory has a companion *memory directory* on a tmpfs, for data that must never be
//! written to disk.

pub mod exchange;
pub mod mark;
pub mod mount_table;
pub mod restore_marker;
pub mod safe_path;
pub mod seed;

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::unistd::geteuid;

/// Mode of directories that only the agent's user may enter.
pub const PRIVATE_DIR_MODE: u32 = 0o700;
pub const PRIVATE_FILE_MODE: u32 = 0o600;

/// Candidate parents of memory directories. An agent that runs as root prefers `/run`: other users
/// cannot squat on a name there, and pods with `hostIPC` do not see it.
const MEMORY_ROOTS: [&str; 2] = ["/run", "/dev/shm"];
const MEMORY_PREFIX: &str = "quorate-agent-";
/// Name of the symlink from a memory directory to its data directory.
const OWNER_LINK: &str = "data-dir";

static MEMORY_ROOT: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let mut usable = MEMORY_ROOTS.into_iter().skip(usize::from(!geteuid().is_root()));
    let is_tmpfs = |root: &&str| statfs(*root).is_ok_and(|fs| fs.filesystem_type() == TMPFS_MAGIC);
    usable.find(is_tmpfs).and_then(|root| fs::canonicalize(root).ok())
});

fn memory_name(data_dir: &Path) -> String {
    let path = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned());
    format!("{MEMORY_PREFIX}{:016x}", quorate_objects::fnv(path.as_os_str().as_encoded_bytes()))
}

/// The memory directory, if it exists and belongs to this user.
#[must_use]
pub fn memory_dir(data_dir: &Path) -> Option<PathBuf> {
    let path = MEMORY_ROOT.as_ref()?.join(memory_name(data_dir));
    is_own_dir(&path).then_some(path)
}

/// The memory directory, created if necessary. It lasts until the machine reboots.
///
/// # Errors
/// If no tmpfs is available, or another user owns the path.
pub fn create_memory_dir(data_dir: &Path) -> io::Result<PathBuf> {
    let missing = "Secrets and tokens need a tmpfs; mount one at /run or /dev/shm";
    let root = MEMORY_ROOT.as_ref().ok_or_else(|| io::Error::other(missing))?;
    let path = root.join(memory_name(data_dir));
    make_private(&path)?;
    match symlink(data_dir.canonicalize()?, path.join(OWNER_LINK)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(path),
    }
}

/// All paths where the memory directory may be, whichever user the agent ran as.
pub fn possible_memory_dirs(data_dir: &Path) -> [PathBuf; 2] {
    let name = memory_name(data_dir);
    MEMORY_ROOTS.map(|root| Path::new(root).join(&name))
}

/// This user's memory directories whose data directory has been deleted.
#[must_use]
pub fn abandoned_memory_dirs() -> Vec<PathBuf> {
    let entries = MEMORY_ROOT.iter().flat_map(fs::read_dir).flatten().flatten();
    let named = entries.filter(|e| e.file_name().to_string_lossy().starts_with(MEMORY_PREFIX));
    let abandoned = |path: &PathBuf| {
        let link = path.join(OWNER_LINK);
        is_own_dir(path) && link.is_symlink() && matches!(link.try_exists(), Ok(false))
    };
    named.map(|entry| entry.path()).filter(abandoned).collect()
}

/// Whether the path is a directory, not a symlink, and belongs to this user.
#[must_use]
pub fn is_own_dir(path: &Path) -> bool {
    let found = fs::symlink_metadata(path);
    found.is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

/// Creates a directory accessible only to this user. The parent may be world-writable.
///
/// # Errors
/// If creation fails, or the path exists and is not a directory owned by this user.
pub fn make_private(path: &Path) -> io::Result<()> {
    match fs::DirBuilder::new().mode(PRIVATE_DIR_MODE).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    if !is_own_dir(path) {
        return Err(io::Error::other(format!(
            "{} exists but is not a directory owned by the agent; remove it",
            path.display()
        )));
    }
    fs::set_permissions(path, Permissions::from_mode(PRIVATE_DIR_MODE))
}
