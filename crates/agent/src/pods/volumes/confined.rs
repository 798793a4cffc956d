//! Confined access to a volume, for a program that runs as root on the host while containers can
//! change the volume. The kernel follows no symlink on the mount, so swapping a directory for one
//! leads nowhere.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use quorate_node_fs::mount_table::MountTable;

use super::paths::{self, MOUNTS_DIR};

const NONE: Option<&str> = None;
/// `MS_NOSYMFOLLOW`, which nix lacks. Kernels before 5.10 ignore it.
const NO_SYMLINKS: MsFlags = MsFlags::from_bits_retain(256);

/// Opens the root of a volume through a mount of its own. The mount is detached, so it lasts exactly
/// as long as the descriptor, and nothing is left to clean up after a crash.
///
/// # Errors
/// If this agent cannot mount, or the kernel is too old.
pub fn open(data_dir: &Path, pod_uid: &str, volume: &Path, writable: bool) -> io::Result<File> {
    // If the agent dies in the meantime, the mount is removed with the pod's others.
    let name = format!("_confined-{:08x}", rand::random::<u32>());
    let target = paths::create_pod_memory(data_dir, pod_uid)?.join(MOUNTS_DIR).join(name);
    open_at(volume, &target, writable)
}

fn open_at(volume: &Path, target: &Path, writable: bool) -> io::Result<File> {
    fs::create_dir_all(target)?;
    let opened = bind(volume, target, writable).and_then(|()| File::open(target));
    let _ = umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
    let removed = fs::remove_dir(target);
    opened.and_then(|file| removed.map(|()| file))
}

fn bind(volume: &Path, target: &Path, writable: bool) -> io::Result<()> {
    mount(Some(volume), target, NONE, MsFlags::MS_BIND, NONE)?;
    mount(NONE, target, NONE, MsFlags::MS_PRIVATE, NONE)?;
    let mut flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC | NO_SYMLINKS;
    flags.set(MsFlags::MS_RDONLY, !writable);
    mount(NONE, target, NONE, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | flags, NONE)?;
    if MountTable::own()?.iter().any(|mount| mount.path == target && mount.no_symlinks) {
        return Ok(());
    }
    Err(io::Error::other("the kernel lacks the mount option nosymfollow of Linux 5.10"))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn symlinks_lead_nowhere() {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path().canonicalize().unwrap();
        let (volume, target) = (root.join("volume"), root.join("mount"));
        fs::create_dir(&volume).unwrap();
        fs::write(volume.join("inside"), "data").unwrap();
        fs::write(root.join("outside"), "secret").unwrap();
        symlink(&root, volume.join("link")).unwrap();
        let opened = open_at(&volume, &target, false);
        assert!(!target.exists());
        if !nix::unistd::geteuid().is_root() {
            assert!(opened.is_err());
            return;
        }
        let opened = opened.unwrap();
        let path = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
        assert_eq!(fs::read_to_string(path.join("inside")).unwrap(), "data");
        assert_eq!(fs::read_link(path.join("link")).unwrap(), root);
        assert!(fs::read(path.join("link/outside")).is_err());
        assert!(fs::read(path.join("../outside")).is_err());
        assert!(fs::write(path.join("inside"), "changed").is_err());
    }
}
