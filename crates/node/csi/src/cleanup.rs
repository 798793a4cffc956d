//! Unmounting without a driver: subPaths, and the volumes of a node that is being removed.

use std::path::{Path, PathBuf};
use std::{fs, io};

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
        remove_sub_paths(path)?;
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

/// Unmounts and removes the subPaths of the volume at `target`, which would keep it in use.
pub(super) fn remove_sub_paths(target: &Path) -> io::Result<()> {
    let Some(root) = directory::sub_path_dir(target).filter(|root| root.exists()) else {
        return Ok(());
    };
    unmount_below(&root)?;
    for container in fs::read_dir(&root)? {
        let container = container?.path();
        for point in fs::read_dir(&container)?.collect::<io::Result<Vec<_>>>()? {
            directory::remove_mount_point(&point.path());
        }
        let _ = fs::remove_dir(container);
    }
    directory::remove_mount_point(&root);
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
