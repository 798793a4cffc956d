//! Mount table helpers for simulated disks, including cleanup of the mounts that a killed run left
//! behind.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use nix::mount::{MntFlags, umount2};
use quorate_node_fs::mount_table::MountTable;

/// Prefix of a simulated disk's mount source; the harness's process id follows.
const SOURCE_PREFIX: &str = "quorate-chaos-disk:";

/// The name of this process's disks in the table of mounts.
pub(super) fn source() -> String {
    format!("{SOURCE_PREFIX}{}", std::process::id())
}

/// Unmounts, whoever still has files open there.
pub(super) fn unmount(at: &Path) -> nix::Result<()> {
    umount2(at, MntFlags::MNT_DETACH)
}

/// Unmounts the disks of processes that are gone; returns where they were.
pub fn unmount_stale() -> Result<Vec<PathBuf>> {
    let table = MountTable::own().context("failed to read the mount table")?;
    let alive = |pid: u32| Path::new(&format!("/proc/{pid}")).exists();
    let stale = stale(&table, alive);
    for at in &stale {
        unmount(at).with_context(|| format!("failed to unmount {}", at.display()))?;
    }
    Ok(stale)
}

fn stale(table: &MountTable, alive: impl Fn(u32) -> bool) -> Vec<PathBuf> {
    let mounted = table.iter().filter_map(|mount| {
        let pid = mount.source.strip_prefix(SOURCE_PREFIX)?.parse().ok()?;
        (!alive(pid)).then(|| mount.path.clone())
    });
    mounted.collect()
}

#[cfg(test)]
#[path = "mounts_test.rs"]
mod tests;
