//! Staging and publishing a volume, and checking that the result is a working mount.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_node_fs::mount_table::{self, MountTable};
use quorate_proto::csi::node_service_capability::rpc::Type as Capability;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::info;

use super::device::Device;
use super::driver::Driver;
use super::error::CsiError;
use super::ledger::{Publication, PublicationId, State, Volume};
use super::request::{MountInputs, PodVolume, VolumeKind};
use super::{Csi, blocking, directory};

/// A mount that does not respond within this time is not given to the container engine, which
/// would hang on it too.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to look whether an earlier check of the same mount has ended.
const PROBE_RETRY: Duration = Duration::from_millis(50);

/// A volume that is ready for a pod's containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mounted {
    /// A directory, or the device of a block volume.
    pub path: PathBuf,
    /// Whether the driver applied the pod's `fsGroup`.
    pub has_group: bool,
}

impl Csi {
    /// The pod's mount of the volume, if it was published in this boot and still works. Needs
    /// neither the driver nor a master.
    ///
    /// # Errors
    /// If the mount does not respond.
    pub async fn mounted(
        self: &Arc<Self>,
        volume: &PodVolume,
    ) -> Result<Option<Mounted>, CsiError> {
        let entry = self.entry(&PublicationId::of(volume));
        let Some((_, publication)) = entry.filter(|(_, one)| one.state == State::Published) else {
            return Ok(None);
        };
        let path = self.probe(&publication.target, volume.kind).await?;
        Ok(path.map(|path| Mounted { path, has_group: publication.has_group }))
    }

    /// Enters the volume in the report as in use, until [`Self::release`].
    ///
    /// # Errors
    /// If the driver is not registered, or another volume of the pod has the same path.
    pub fn reserve(&self, volume: &PodVolume) -> Result<(), CsiError> {
        self.driver(&volume.driver)?;
        let (id, target) = (PublicationId::of(volume), self.directory.target(volume));
        self.change(|ledger| {
            let has = |entry: &Volume| entry.publications.iter().any(|one| id.matches(one));
            match ledger.volumes.iter().find(|(_, entry)| has(entry)) {
                Some((key, _)) if *key == id.volume => return Ok(()),
                Some(_) => return Err(CsiError::NameTaken(volume.name.clone())),
                None => {}
            }
            let entry = ledger.volumes.entry(id.volume.clone()).or_insert_with(|| Volume {
                driver: volume.driver.clone(),
                handle: volume.handle.clone(),
                kind: volume.kind,
                bytes: volume.bytes,
                ..Volume::default()
            });
            let (pod, name) = (volume.pod.clone(), volume.name.clone());
            entry.publications.push(Publication { pod, name, target, ..Publication::default() });
            Ok(())
        })
    }

    /// Stages and publishes a volume that is reserved.
    ///
    /// # Errors
    /// If the driver fails, or leaves no working mount.
    pub async fn mount(
        self: &Arc<Self>,
        volume: &PodVolume,
        inputs: MountInputs,
    ) -> Result<Mounted, CsiError> {
        let (csi, owned) = (Arc::clone(self), volume.clone());
        let operation = Box::pin(async move { csi.mount_locked(&owned, &inputs).await });
        self.exclusively(&PublicationId::of(volume), operation).await
    }

    async fn mount_locked(
        self: &Arc<Self>,
        volume: &PodVolume,
        inputs: &MountInputs,
    ) -> Result<Mounted, CsiError> {
        if let Some(mounted) = self.mounted(volume).await? {
            return Ok(mounted);
        }
        let (id, driver) = (PublicationId::of(volume), self.driver(&volume.driver)?);
        if volume.kind == VolumeKind::Block {
            Box::pin(self.check_devices(&id)).await?;
        }
        Box::pin(self.follow_attachment(&id, &inputs.attachment)).await?;
        if volume.kind != VolumeKind::Inline && driver.has(Capability::StageUnstageVolume) {
            Box::pin(self.stage(&driver, volume, inputs)).await?;
        }
        let (entry, Publication { target, state: before, .. }) =
            self.entry(&id).ok_or(CsiError::Interrupted)?;
        self.set_state(&id, State::Uncertain);
        self.save().await?;
        blocking(target.parent().unwrap_or(&target), directory::create).await?;
        if let Err(error) = driver.publish(volume, inputs, entry.staging.as_deref(), &target).await
        {
            if before == State::Reserved && error.is_final() && !self.has_mounts(&target).await? {
                self.set_state(&id, State::Reserved);
            }
            return Err(error);
        }
        let path = self.probe(&target, volume.kind).await?.ok_or(CsiError::NotMounted(target))?;
        let has_group = driver.has(Capability::VolumeMountGroup);
        self.change_publication(&id, |publication| {
            publication.state = State::Published;
            publication.has_group = has_group;
            publication.published_at = Some(Instant::now());
        });
        self.save().await?;
        info!(volume = volume.name, pod_uid = volume.pod, "mounted CSI volume");
        Ok(Mounted { path, has_group })
    }

    /// Unmounts what is left of an earlier attachment or a lost disk. Another node may have written to
    /// the volume since, so the kernel's cache of it must not be used.
    async fn follow_attachment(&self, id: &PublicationId, current: &str) -> Result<(), CsiError> {
        let (volume, _) = self.entry(id).ok_or(CsiError::Interrupted)?;
        let is_replaced =
            !volume.attachment.is_empty() && !current.is_empty() && volume.attachment != current;
        if is_replaced || volume.is_stale {
            // First, so that two pods that both restart do not wait for each other.
            self.unpublish(id).await?;
            if volume.publications.iter().any(|p| !id.matches(p) && p.state != State::Reserved) {
                return Err(CsiError::Reattached);
            }
            self.unstage(id).await?;
            self.change_volume(id, |volume| volume.is_stale = false);
        }
        self.change_volume(id, |volume| current.clone_into(&mut volume.attachment));
        Ok(())
    }

    async fn stage(
        self: &Arc<Self>,
        driver: &Driver,
        volume: &PodVolume,
        inputs: &MountInputs,
    ) -> Result<(), CsiError> {
        let id = PublicationId::of(volume);
        let (entry, _) = self.entry(&id).ok_or(CsiError::Interrupted)?;
        let is_new = entry.staging.is_none();
        let staging = entry.staging.unwrap_or_else(|| self.directory.staging(volume));
        let serves_others =
            entry.publications.iter().any(|p| !id.matches(p) && p.state == State::Published);
        // If the host has unmounted the staging path, publishing would expose an empty directory.
        // If its FUSE daemon has died, only this call can start another.
        // The call is idempotent, so it is skipped only when it is known to be unnecessary.
        let is_mounted = self.has_mounts(&staging).await?;
        if serves_others
            && is_mounted
            && self.probe(&staging, VolumeKind::Filesystem).await?.is_some()
        {
            return Ok(());
        }
        self.change_volume(&id, |entry| entry.staging = Some(staging.clone()));
        self.save().await?;
        if !is_mounted {
            blocking(&staging, directory::create).await?;
        }
        let Err(error) = driver.stage(volume, inputs, &staging).await else { return Ok(()) };
        if is_new && error.is_final() && !self.has_mounts(&staging).await? {
            self.remove_mount_point(&staging).await?;
            self.change_volume(&id, |entry| entry.staging = None);
        }
        Err(error)
    }

    /// The canonical path of a target that is a working mount, or the right block device.
    ///
    /// The check can block forever, so it has its own thread, and at most one per target.
    pub(super) async fn probe(
        self: &Arc<Self>,
        target: &Path,
        kind: VolumeKind,
    ) -> Result<Option<PathBuf>, CsiError> {
        let hung = || CsiError::Hung(target.to_owned());
        let deadline = Instant::now() + PROBE_TIMEOUT;
        while !self.probing.lock().insert(target.to_owned()) {
            if Instant::now() >= deadline {
                return Err(hung());
            }
            tokio::time::sleep(PROBE_RETRY).await;
        }
        let (sender, receiver) = oneshot::channel();
        let (csi, path) = (Arc::clone(self), target.to_owned());
        let started = std::thread::Builder::new().name("csi-probe".into()).spawn(move || {
            let works = is_usable(&csi, &path, kind);
            csi.probing.lock().remove(&path);
            let _ =
                sender.send(works.map(|works| works.then(|| mount_table::resolve_parent(&path))));
        });
        if let Err(error) = started {
            self.probing.lock().remove(target);
            return Err(CsiError::at(target)(error));
        }
        let answer = tokio::time::timeout_at(deadline, receiver).await.map_err(|_| hung())?;
        answer.map_err(|_| CsiError::Interrupted)?.map_err(CsiError::at(target))
    }
}

fn is_usable(csi: &Csi, target: &Path, kind: VolumeKind) -> io::Result<bool> {
    if kind == VolumeKind::Block {
        return Ok(Device::open(target)?.is_some_and(|device| csi.hold(target, device)));
    }
    // Unlike `stat`, this is never answered from a cache, so it fails if a FUSE daemon has died.
    Ok(MountTable::read(&csi.mount_table)?.is_mount_point(target)
        && nix::sys::statvfs::statvfs(target).is_ok())
}
