//! Disk usage of file systems, directory trees and container logs. All functions do blocking I/O.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quorate_node_fs::safe_path;

/// Unit of `st_blocks`, independent of the file system's block size.
const BLOCK_BYTES: u64 = 512;
/// A walk that takes longer than this reports what it has counted so far.
const WALK_TIMEOUT: Duration = Duration::from_secs(60);

/// Size and free space of a file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct Filesystem {
    /// Total size, in bytes.
    pub capacity: u64,
    /// Bytes that an unprivileged process can still write.
    pub available: u64,
    /// Used space, in bytes.
    pub used: u64,
    /// Total inodes; 0 if the file system has no fixed number.
    pub inodes: u64,
    pub inodes_free: u64,
}

/// Measures the file system that holds `path`.
///
/// # Errors
/// If the path is not accessible.
pub fn filesystem(path: &Path) -> io::Result<Filesystem> {
    let stats = nix::sys::statvfs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());
    Ok(Filesystem {
        capacity: bytes(stats.blocks()),
        available: bytes(stats.blocks_available()),
        used: bytes(stats.blocks().saturating_sub(stats.blocks_free())),
        inodes: stats.files(),
        inodes_free: stats.files_free(),
    })
}

/// A pod's ephemeral storage usage, in bytes.
#[derive(Debug, Clone, Default)]
pub struct PodStorage {
    /// Writable layers, by container name.
    pub layers: BTreeMap<String, u64>,
    /// Logs, by container name.
    pub logs: BTreeMap<String, u64>,
    /// emptyDir volumes on disk, by volume name.
    pub volumes: BTreeMap<String, u64>,
    /// Image `VOLUME`s, plus the rest of the pod's directory, such as `/etc/hosts`.
    pub other: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct TreeUsage {
    /// Allocated size on disk, not apparent size.
    pub bytes: u64,
    /// Number of files and directories.
    pub inodes: u64,
}

/// Measures a directory tree like `du -x`: it follows no symbolic links, enters no other file
/// system, and counts hard-linked files once. Entries that cannot be read are skipped.
#[must_use]
pub fn tree_usage(root: &Path) -> TreeUsage {
    usage_since(root, Timestamp::MIN)
}

/// Like [`tree_usage`], but skips the `excluded` directories inside `root`.
#[must_use]
pub fn usage_without<'a>(root: &Path, excluded: impl Iterator<Item = &'a Path>) -> TreeUsage {
    let found = excluded.filter_map(|path| fs::symlink_metadata(path).ok());
    measure(root, Timestamp::MIN, found.map(|found| (found.dev(), found.ino())).collect())
}

/// Like [`tree_usage`], but counts only entries created or changed at or after `since`.
#[must_use]
pub fn usage_since(root: &Path, since: Timestamp) -> TreeUsage {
    measure(root, since, HashSet::new())
}

/// `seen` holds the device and inode numbers of entries to skip.
fn measure(root: &Path, since: Timestamp, mut seen: HashSet<(u64, u64)>) -> TreeUsage {
    let since = (since.as_second(), i64::from(since.subsec_nanosecond()));
    let (mut usage, mut device, started) = (TreeUsage::default(), None, Instant::now());
    // If the walk is aborted, the partial count is returned.
    let _ = safe_path::walk(root, |_, found| {
        if started.elapsed() > WALK_TIMEOUT {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let (is_root, identity) = (device.is_none(), (found.dev(), found.ino()));
        let skipped = if found.is_dir() {
            *device.get_or_insert(found.dev()) != found.dev() || seen.contains(&identity)
        } else {
            found.nlink() > 1 && !seen.insert(identity)
        };
        if !skipped && (is_root || (found.ctime(), found.ctime_nsec()) >= since) {
            usage.bytes += found.blocks() * BLOCK_BYTES;
            usage.inodes += 1;
        }
        Ok(!skipped)
    });
    usage
}

/// Bytes of a log file and of its rotated predecessors, `PATH.1`, `PATH.2` and so on.
#[must_use]
pub fn log_bytes(path: &Path) -> u64 {
    let rotated = (1_u32..).map_while(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        fs::metadata(name).ok()
    });
    fs::metadata(path).into_iter().chain(rotated).map(|file| file.len()).sum()
}

#[cfg(test)]
#[path = "storage_test.rs"]
mod tests;
