//! The kubelet directory: the paths at which drivers' manifests expect sockets and mounts. Nothing
//! in it is ever removed recursively.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use quorate_node_fs::mount_table::MountTable;
use ring::digest::{SHA256, digest};
use tracing::warn;

use super::request::{PodVolume, VolumeKind};

/// The kubelet directory of an installed agent.
const STANDARD: &str = "/var/lib/kubelet";
/// The data directory of an installed agent.
const INSTALLED_DATA_DIR: &str = "/var/lib/quorate/agent";
/// The subdirectory in which drivers create their registration sockets.
pub const REGISTRY_DIR: &str = "plugins_registry";
const STAGING: &str = "plugins/kubernetes.io/csi";
const POD_VOLUMES: &str = "volumes/kubernetes.io~csi";
const MODE: u32 = 0o750;
const NONE: Option<&str> = None;

#[derive(Debug, Clone)]
pub struct KubeletDir(PathBuf);

impl KubeletDir {
    /// Without a `chosen` path, only an installed agent gets the standard one: other agents may
    /// share their host.
    #[must_use]
    pub fn new(chosen: Option<&Path>, data_dir: &Path) -> Self {
        let path = match chosen {
            Some(path) => path.to_owned(),
            None if data_dir == Path::new(INSTALLED_DATA_DIR) => STANDARD.into(),
            None => data_dir.join("kubelet"),
        };
        Self(std::path::absolute(&path).unwrap_or(path))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn registry(&self) -> PathBuf {
        self.0.join(REGISTRY_DIR)
    }

    pub(super) fn staging(&self, volume: &PodVolume) -> PathBuf {
        let base = self.0.join(STAGING);
        match volume.kind {
            VolumeKind::Block => base.join("volumeDevices/staging").join(&volume.name),
            _ => base.join(&volume.driver).join(sha256(&volume.handle)).join("globalmount"),
        }
    }

    pub(super) fn target(&self, volume: &PodVolume) -> PathBuf {
        let PodVolume { pod, name, .. } = volume;
        match volume.kind {
            VolumeKind::Block => {
                self.0.join(STAGING).join("volumeDevices/publish").join(name).join(pod)
            }
            _ => self.0.join("pods").join(pod).join(POD_VOLUMES).join(name).join("mount"),
        }
    }

    /// Removes a pod's directories, if they are empty.
    pub(super) fn remove_pod(&self, uid: &str) {
        let innermost = self.0.join("pods").join(uid).join(POD_VOLUMES);
        for path in innermost.ancestors().take(3) {
            let _ = fs::remove_dir(path);
        }
    }

    /// Creates the directories that a driver's pod mounts. With `share`, also makes sure that the
    /// mounts that the driver makes there reach the host.
    ///
    /// # Errors
    /// If the agent may not create directories or mounts there.
    pub fn prepare(&self, share: bool) -> io::Result<()> {
        static ONE_AT_A_TIME: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _turn = ONE_AT_A_TIME.lock();
        for name in [REGISTRY_DIR, "plugins", "pods"] {
            create(&self.0.join(name))?;
        }
        if !share {
            return Ok(());
        }
        let root = self.0.canonicalize()?;
        let table = MountTable::own()?;
        if table.containing(&root).is_some_and(|mount| mount.shared) {
            return Ok(());
        }
        if !table.is_mount_point(&root) {
            mount(Some(&root), &root, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
        }
        Ok(mount(NONE, &root, NONE, MsFlags::MS_SHARED | MsFlags::MS_REC, NONE)?)
    }
}

/// Where the kubelet mounts the subPaths of the volume at `target`, as `CONTAINER/INDEX`. `None` if
/// that is not the target of a file system.
#[must_use]
pub fn sub_path_dir(target: &Path) -> Option<PathBuf> {
    let volume = target.parent().filter(|_| target.ends_with("mount"))?;
    let pod = volume.parent().filter(|all| all.ends_with(POD_VOLUMES))?.ancestors().nth(2)?;
    Some(pod.join("volume-subpaths").join(volume.file_name()?))
}

/// Creates a directory and its parents. An existing one need not be accessible, because it may be a
/// broken mount that the driver is about to repair.
pub(super) fn create(path: &Path) -> io::Result<()> {
    match DirBuilder::new().recursive(true).mode(MODE).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Removes a staging or target path that is no longer mounted, and its parent if that was made for
/// it. Files that a driver has left in it are kept.
pub(super) fn remove_mount_point(path: &Path) {
    let removed = match fs::remove_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => fs::remove_file(path),
        result => result,
    };
    if let Some(error) = removed.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        warn!(path = %path.display(), %error, "failed to remove CSI mount point");
    }
    if let Some(parent) = path.parent().filter(|dir| !dir.ends_with("volumeDevices/staging")) {
        let _ = fs::remove_dir(parent);
    }
}

/// The hash, in hexadecimal, that the kubelet uses in paths and in handles of inline volumes.
#[must_use]
pub fn sha256(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}
