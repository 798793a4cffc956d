//! Detects changes in a volume by its files' times. All functions do blocking I/O.
//!
//! A write through a mapping changes them only if the page was clean. After a sync, the first write
//! to a file therefore shows, but later ones may not.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use quorate_node_fs::safe_path;

use crate::Root;

/// `statfs` types of tmpfs, ramfs and hugetlbfs, whose pages are never clean.
const IN_MEMORY: [u32; 3] = [0x0102_1994, 0x8584_58f6, 0x9584_58f6];
/// ext4, XFS, Btrfs and overlayfs set the times at once. Others may wait until they write the page.
const PROMPT: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0x794c_7630];
/// More than the step of the kernel's clock for file times.
const TICK: Duration = Duration::from_millis(20);
/// Each takes 8 bytes in a scan.
const MAX_ENTRIES: usize = 50_000_000;

#[derive(Default)]
pub(crate) struct Scan {
    /// A hash of each inode's number, size and times; sorted.
    pub stamps: Vec<u64>,
    /// Regular files, with each of their names.
    pub files: u64,
    pub bytes: u64,
    /// Whether a symlink's target is not UTF-8.
    pub has_raw_links: bool,
    /// Whether later writes may leave the times as they are.
    pub may_miss_writes: bool,
}

impl Scan {
    /// A scan from which any later write makes the volume differ.
    pub fn baseline(root: &Root) -> io::Result<Self> {
        let mut scan = Self::of(root, None)?;
        quorate_host::sleep(TICK);
        scan.may_miss_writes |= nix::unistd::syncfs(&*root.readable).is_err();
        Ok(scan)
    }

    /// Files that differ from `baseline` then get a new ctime, so that restic reads them again.
    pub fn of(root: &Root, baseline: Option<&Self>) -> io::Result<Self> {
        let kind = nix::sys::statfs::fstatfs(&*root.readable)?.filesystem_type();
        let kind = u32::try_from(kind.0).unwrap_or_default();
        let is_current = PROMPT.contains(&kind) || nix::unistd::syncfs(&*root.readable).is_ok();
        // A walk fails if the directory that it is in is moved.
        let mut scan = Self::walk(root, baseline).or_else(|_| Self::walk(root, baseline))?;
        scan.may_miss_writes |= !is_current || IN_MEMORY.contains(&kind);
        Ok(scan)
    }

    fn walk(root: &Root, baseline: Option<&Self>) -> io::Result<Self> {
        let (mut scan, mut linked) = (Self::default(), HashSet::new());
        safe_path::walk(&root.path(), |path, found| {
            if scan.stamps.len() == MAX_ENTRIES {
                return Err(io::Error::other(format!("it has over {MAX_ENTRIES} files; split it")));
            }
            let stamp = stamp(found);
            if found.is_file() {
                scan.files += 1;
                if found.nlink() > 1 && !linked.insert((found.dev(), found.ino())) {
                    return Ok(true);
                }
                scan.bytes = scan.bytes.saturating_add(found.len());
                if baseline.is_some_and(|old| old.stamps.binary_search(&stamp).is_err()) {
                    scan.may_miss_writes |= !touch(path);
                }
            } else if found.is_symlink() {
                scan.has_raw_links |= fs::read_link(path).is_ok_and(|to| to.to_str().is_none());
            }
            scan.stamps.push(stamp);
            Ok(true)
        })?;
        scan.stamps.sort_unstable();
        Ok(scan)
    }
}

fn stamp(found: &Metadata) -> u64 {
    // The agent's own marks change a directory's ctime.
    let ctime = (!found.is_dir()).then(|| (found.ctime(), found.ctime_nsec()));
    let mut hasher = DefaultHasher::new();
    (found.ino(), found.len(), found.mtime(), found.mtime_nsec(), ctime).hash(&mut hasher);
    hasher.finish()
}

/// Sets the atime, and thereby the ctime.
fn touch(path: &Path) -> bool {
    let (now, same) = (TimeSpec::UTIME_NOW, TimeSpec::UTIME_OMIT);
    let touched = utimensat(AT_FDCWD, path, &now, &same, UtimensatFlags::NoFollowSymlink);
    matches!(touched, Ok(()) | Err(nix::errno::Errno::ENOENT))
}
