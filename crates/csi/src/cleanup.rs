//! Unmounts the CSI volumes of a node that is being removed, and whose drivers are already gone.

use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use quorate_node_fs::mount_table::{self, MountTable};

use super::directory::{self, KubeletDir};
use super::ledger::{FILE, Ledger};

const NONE: Option<&str> = None;

/// Unmounts what a stopped agent's drivers mounted for it, and deletes no data. A kubelet directory
/// outside the data directory may also be another program's, so nothing else there is touched.
///
/// # Errors
/// If a mount remains.
pub fn unmount_all(kubelet_dir: &KubeletDir, data_dir: &Path) -> io::Result<()> {
    let ledger = Ledger::load(&data_dir.join(FILE), "")?;
    let targets = ledger.publications().map(|(_, publication)| &publication.target);
    let staged = ledger.volumes.values().filter_map(|volume| volume.staging.as_ref());
    for path in targets.chain(staged) {
        unmount_below(path)?;
        directory::remove_mount_point(path);
    }
    for (_, publication) in ledger.publications() {
        kubelet_dir.remove_pod(&publication.pod);
    }
    if mount_table::resolve_parent(kubelet_dir.path()).starts_with(data_dir.canonicalize()?) {
        unmount_below(kubelet_dir.path())?;
    }
    Ok(())
}

fn unmount_below(path: &Path) -> io::Result<()> {
    let mounts = || -> io::Result<Vec<PathBuf>> { Ok(MountTable::own()?.below(path)) };
    let found = mounts()?;
    // Otherwise unmounting a submount of a bind mount would also unmount it at the source.
    for point in &found {
        let _ = mount(NONE, point, NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE);
    }
    for point in &found {
        let _ = umount2(point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
    }
    match mounts()?.first() {
        None => Ok(()),
        Some(left) => Err(io::Error::other(format!("{} is mounted; unmount it", left.display()))),
    }
}
