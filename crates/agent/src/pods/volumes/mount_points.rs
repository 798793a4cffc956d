//! The mounts that the agent makes for the engine to use: bind mounts of subPaths, and tmpfs.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use quorate_node_fs::mount_table::MountTable;
use quorate_node_fs::safe_path::PathFd;

const NONE: Option<&str> = None;
/// A CSI driver repairs a subPath by mounting over it.
const MAX_STACKED_MOUNTS: usize = 256;
const DOCKER_PID_FILE: &str = "/var/run/docker.pid";

/// Bind-mounts an open file or directory at `target`. Returns false if this agent cannot create
/// mounts that the engine sees.
pub(super) fn bind(source: &PathFd, target: &Path) -> io::Result<bool> {
    let source = source.path();
    create(target, source.is_dir())?;
    confirm(mount(Some(&source), target, NONE, MsFlags::MS_BIND, NONE), target)
}

/// Mounts a tmpfs at `target` unless one is there. Returns false if this agent cannot create mounts
/// that the engine sees.
pub(super) fn tmpfs(target: &Path, options: &str) -> io::Result<bool> {
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    if device(target).is_some_and(|own| Some(own) != target.parent().and_then(device)) {
        return Ok(true);
    }
    create(target, true)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    confirm(mount(Some("tmpfs"), target, Some("tmpfs"), flags, Some(options)), target)
}

pub(super) fn remove_all(directory: &Path) -> io::Result<()> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        entries => entries?.try_for_each(|entry| remove(&entry?.path())),
    }
}

/// Like [`remove_all`], but keeps the tmpfs of emptyDirs, whose names have no dot.
pub(super) fn remove_sub_paths(directory: &Path) -> io::Result<()> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        entries => entries?.try_for_each(|entry| {
            let path = entry?.path();
            if path.extension().is_some() { remove(&path) } else { Ok(()) }
        }),
    }
}

fn create(target: &Path, directory: bool) -> io::Result<()> {
    remove(target)?;
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    if directory { fs::create_dir(target) } else { fs::write(target, []) }
}

/// Unmounts and removes a mount point. The removal is never recursive, so a failed unmount causes
/// an error instead of data loss.
fn remove(target: &Path) -> io::Result<()> {
    for _ in 0..MAX_STACKED_MOUNTS {
        // Make the mount a slave first, or the unmount would propagate to the mounts below a shared
        // source.
        let _ = mount(NONE, target, NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE);
        if umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).is_err() {
            break;
        }
    }
    match fs::symlink_metadata(target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(found) if found.is_dir() => fs::remove_dir(target),
        Ok(_) => fs::remove_file(target),
    }
}

/// Whether a new mount is usable. If not, removes its mount point, which would look like an empty volume.
fn confirm(mounted: nix::Result<()>, target: &Path) -> io::Result<bool> {
    if mounted.is_ok() && engine_sees(target) {
        return Ok(true);
    }
    remove(target)?;
    match mounted {
        Ok(()) | Err(Errno::EPERM | Errno::EACCES) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Whether the mount has reached Docker's mount namespace, or that of init if Docker's is unknown.
pub(super) fn engine_sees(target: &Path) -> bool {
    let is_docker = |pid: &u32| {
        fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == "dockerd")
    };
    let text = fs::read_to_string(DOCKER_PID_FILE).unwrap_or_default();
    let pid = text.trim().parse::<u32>().ok().filter(is_docker).unwrap_or(1);
    let table = MountTable::read(Path::new(&format!("/proc/{pid}/mountinfo")));
    table.is_ok_and(|table| table.iter().any(|mount| mount.path == target))
}
