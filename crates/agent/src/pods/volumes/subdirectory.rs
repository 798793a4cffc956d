//! PVs that are a subdirectory of a shared file system: creates and deletes that directory.
//!
//! A file system that is not mounted looks like an empty directory, so nothing happens unless the
//! parent contains a marker file.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use k8s_openapi::api::core::v1::PersistentVolume;
use quorate_node_fs::mark::{self, Verdict};
use quorate_node_fs::safe_path;
use quorate_objects::storage;
use quorate_objects::volume_identity::Identity;
use quorate_runtime::{Runtime, VolumeSpec};

use super::error::VolumeError;
use super::mounter;

/// The administrator creates this file in the shared file system.
const MARKER: &str = ".quorate-volumes";
/// The mode of a new Docker volume.
const MODE: u32 = 0o755;

/// A PV's directory.
#[derive(Debug, PartialEq, Eq)]
pub struct Subdirectory {
    /// The Docker volume of the parent directory.
    parent: VolumeSpec,
    name: String,
}

impl Subdirectory {
    /// `owner` is the uid of the pod that needs the directory, or of the PV if there is none.
    #[must_use]
    pub fn of(volume: &PersistentVolume, owner: &str) -> Option<Self> {
        let (parent, name) = storage::subdirectory_of(volume)?;
        let parent = VolumeSpec {
            name: format!("quorate-{owner}-parent.{name}"),
            options: parent.options,
            pod_uid: Some(owner.to_owned()),
            ..VolumeSpec::default()
        };
        Some(Self { parent, name: name.to_owned() })
    }

    /// Creates the directory unless it exists.
    ///
    /// # Errors
    /// If the shared file system is not there, or refuses.
    pub async fn create(&self, runtime: &dyn Runtime) -> Result<(), VolumeError> {
        self.in_parent(runtime, create).await
    }

    /// Deletes the directory and its content.
    ///
    /// # Errors
    /// If the shared file system is not there, or refuses.
    pub async fn remove(&self, runtime: &dyn Runtime) -> Result<(), VolumeError> {
        let removed = self.in_parent(runtime, remove).await;
        let forgotten = runtime.remove_volume(&self.parent.name).await;
        removed.and(forgotten.map_err(VolumeError::from))
    }

    /// See [`mark::check`].
    ///
    /// # Errors
    /// If the shared file system is not there, or refuses.
    pub async fn check(
        &self,
        runtime: &dyn Runtime,
        identity: Identity,
        is_needed: bool,
    ) -> Result<Verdict, VolumeError> {
        let work = move |parent: &Path, name: &str| check(parent, name, &identity, is_needed);
        let verdict = self.in_parent(runtime, work).await;
        if !is_needed {
            runtime.remove_volume(&self.parent.name).await?;
        }
        verdict
    }

    async fn in_parent<T: Send + 'static>(
        &self,
        runtime: &dyn Runtime,
        work: impl FnOnce(&Path, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let owner = self.parent.pod_uid.as_deref().unwrap_or_default();
        let device = self.parent.options.get("device").map_or("", String::as_str);
        let failed = |error: VolumeError| VolumeError::InSharedDirectory {
            device: device.to_owned(),
            source: Box::new(error),
        };
        runtime.ensure_volume(&self.parent).await.map_err(|e| failed(e.into()))?;
        let result =
            match mounter::mount(runtime, owner, &self.parent.name).await.map_err(failed)? {
                Some(parent) => {
                    let name = self.name.clone();
                    quorate_host::blocking_io(move || work(&parent, &name))
                        .await
                        .map_err(VolumeError::from)
                }
                None => Err(VolumeError::NotVisible),
            };
        // The next attempt must mount the parent again, to see what has been mounted there since.
        let unmounted = runtime.unmount_volumes(owner, Some(&self.parent.name)).await;
        result.and_then(|done| unmounted.map(|()| done).map_err(VolumeError::from)).map_err(failed)
    }
}

fn require_marker(parent: &Path) -> io::Result<()> {
    if parent.join(MARKER).try_exists()? {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "it has no file {MARKER}; mount the shared file system on this node or, if that is mounted, \
         create the file in it"
    )))
}

fn create(parent: &Path, name: &str) -> io::Result<()> {
    require_marker(parent)?;
    let path = parent.join(name);
    match fs::DirBuilder::new().mode(MODE).create(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

fn check(parent: &Path, name: &str, identity: &Identity, is_needed: bool) -> io::Result<Verdict> {
    require_marker(parent)?;
    let path = parent.join(name);
    // Docker would follow a symlink, to any directory of the node.
    if fs::symlink_metadata(&path).is_ok_and(|found| !found.is_dir()) {
        return Err(io::Error::other(format!("{name} in it is not a directory")));
    }
    mark::check(&path, identity, is_needed)
}

fn remove(parent: &Path, name: &str) -> io::Result<()> {
    require_marker(parent)?;
    safe_path::remove(&parent.join(name))?;
    // The directory also looks deleted if the file system was unmounted meanwhile.
    require_marker(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn does_nothing_without_the_marker() {
        let parent = tempfile::tempdir().unwrap();
        let (parent, data) = (parent.path(), parent.path().join("pvc-1/data"));
        assert!(create(parent, "pvc-1").unwrap_err().to_string().contains(MARKER));
        assert!(remove(parent, "pvc-1").is_err(), "it is not known to be deleted");
        assert_eq!(fs::read_dir(parent).unwrap().count(), 0);

        fs::write(parent.join(MARKER), "").unwrap();
        create(parent, "pvc-1").unwrap();
        fs::write(&data, "").unwrap();
        create(parent, "pvc-1").unwrap();
        assert!(data.exists());
        remove(parent, "pvc-1").unwrap();
        assert_eq!(fs::read_dir(parent).unwrap().count(), 1);
    }

    #[test]
    fn refuses_a_symlink() {
        let parent = tempfile::tempdir().unwrap();
        fs::write(parent.path().join(MARKER), "").unwrap();
        std::os::unix::fs::symlink(".", parent.path().join("pvc-1")).unwrap();
        assert!(check(parent.path(), "pvc-1", &Identity::unused(), true).is_err());
    }
}
