//! Removes what a cluster's agents keep outside its directory: memory directories with their
//! mounts, log links and cgroups. `quorate down` does the same, but not for simulated hosts, whose
//! containers outlive it, and not when it fails.

use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::mount::{MntFlags, umount2};
use quorate_node_fs::mount_table::MountTable;

use crate::host::cleanup;

/// Where agents create their memory directories.
const MEMORY_ROOTS: [&str; 2] = ["/run", "/dev/shm"];
const POD_LOGS: &str = "/var/log/pods";
const CONTAINER_LOGS: &str = "/var/log/containers";

fn entries(dir: &str) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn points_into(link: &Path, dir: &Path) -> bool {
    fs::read_link(link).is_ok_and(|target| target.starts_with(dir))
}

/// Removes the memory directories of the agents whose data directories are below `dir`.
pub(super) fn remove_memory_dirs(dir: &Path) {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let is_ours = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("quorate-agent-"))
            && points_into(&path.join("data-dir"), &dir)
    };
    for memory in MEMORY_ROOTS.into_iter().flat_map(entries).filter(is_ours) {
        let Ok(table) = MountTable::own() else { return };
        // A subPath mount can lead to a directory of the machine, so nothing is deleted below one.
        let mut mounts = table.below(&memory).into_iter();
        let unmounted = mounts
            .try_for_each(|at| umount2(&at, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW));
        let removed = unmounted.map_err(io::Error::from).and_then(|()| fs::remove_dir_all(&memory));
        if let Err(error) = removed {
            eprintln!("failed to remove {}: {error}", memory.display());
        }
    }
}

/// Removes the log links of a cluster, which is named in the marker of each pod's directory.
pub(super) fn remove_log_links(cluster_id: &str) {
    let is_ours = |dir: &PathBuf| points_into(&dir.join(".quorate-owner"), Path::new(cluster_id));
    for pod in entries(POD_LOGS).filter(is_ours) {
        // Another cluster's `down` may be removing the same dangling links.
        for link in entries(CONTAINER_LOGS).filter(|link| points_into(link, &pod)) {
            let _ = fs::remove_file(link);
        }
        let _ = fs::remove_dir_all(&pod);
    }
}

/// Removes the empty cgroups of a node that ran on this machine, not on a simulated host.
pub(super) fn remove_cgroups(cluster_id: &str, node: &str) {
    let hash = quorate_objects::fnv(format!("{cluster_id}/{node}").as_bytes());
    cleanup::remove_cgroup(&format!("quorate-{hash:016x}"));
}
