//! Unpublishing and unstaging. A volume stays in use until the mount table confirms both.

use std::path::Path;
use std::sync::Arc;

use futures::future::join_all;
use tonic::Code;
use tracing::{info, warn};

use super::error::CsiError;
use super::ledger::{PublicationId, State};
use super::request::VolumeKind;
use super::{Csi, blocking, cleanup, directory};

/// Which of a pod's volumes to release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Keeps inline volumes, whose data would be lost.
    Persistent,
}

impl Csi {
    /// Whether the pod has volumes to release.
    #[must_use]
    pub fn holds(&self, pod: &str, scope: Scope) -> bool {
        !self.publications_of(pod, scope).is_empty()
    }

    /// Unpublishes a pod's volumes, and unstages those that no other pod uses. No container of the
    /// pod may be running.
    ///
    /// # Errors
    /// The first failure. The other volumes are released regardless.
    pub async fn release(self: &Arc<Self>, pod: &str, scope: Scope) -> Result<(), CsiError> {
        let releases = self.publications_of(pod, scope).into_iter().map(|id| async move {
            let (csi, owned) = (Arc::clone(self), id.clone());
            self.exclusively(&id, Box::pin(async move { csi.release_locked(&owned).await })).await
        });
        let results = join_all(releases.collect::<Vec<_>>()).await;
        results.into_iter().collect()
    }

    fn publications_of(&self, pod: &str, scope: Scope) -> Vec<PublicationId> {
        let mut found = Vec::new();
        for (key, volume) in &self.ledger.lock().volumes {
            if scope == Scope::All || volume.kind != VolumeKind::Inline {
                let own = volume.publications.iter().filter(|one| one.pod == pod);
                found.extend(own.map(|one| PublicationId {
                    volume: key.clone(),
                    pod: one.pod.clone(),
                    name: one.name.clone(),
                }));
            }
        }
        found
    }

    async fn release_locked(&self, id: &PublicationId) -> Result<(), CsiError> {
        let was_published = self.entry(id).is_some_and(|(_, one)| one.state != State::Reserved);
        self.unpublish(id).await?;
        if self.entry(id).is_some_and(|(volume, _)| volume.publications.len() == 1)
            && let Err(error) = self.unstage(id).await
        {
            // The retry unpublishes again. Upstream's hostpath driver counts a volume that was
            // published again after a power loss twice, and refuses to unstage it.
            if was_published {
                self.set_state(id, State::Uncertain);
            }
            return Err(error);
        }
        self.change(|ledger| {
            if let Some(volume) = ledger.volumes.get_mut(&id.volume) {
                volume.publications.retain(|one| !id.matches(one));
            }
            ledger.volumes.retain(|_, volume| !volume.publications.is_empty());
            if ledger.publications().all(|(_, one)| one.pod != id.pod) {
                self.directory.remove_pod(&id.pod);
            }
        });
        // A full disk must not keep pods from ending. A stale entry only repeats the calls.
        if let Err(error) = self.save().await {
            warn!(%error, "failed to save the list of CSI volumes");
        }
        info!(volume = id.name, pod_uid = id.pod, "released CSI volume");
        Ok(())
    }

    pub(super) async fn unpublish(&self, id: &PublicationId) -> Result<(), CsiError> {
        let (volume, publication) = self.entry(id).ok_or(CsiError::Interrupted)?;
        blocking(&publication.target, cleanup::remove_sub_paths).await?;
        // A mount can complete after the driver has reported a final error.
        if publication.state != State::Reserved || self.has_mounts(&publication.target).await? {
            let driver = self.driver(&volume.driver)?;
            self.set_state(id, State::Uncertain);
            // An open device keeps its target busy. The last close flushes it, and so may block.
            let device = self.devices.lock().remove(&publication.target);
            let close = move |_: &Path| {
                drop(device);
                Ok(())
            };
            blocking(&publication.target, close).await?;
            ignore_not_found(
                Box::pin(driver.unpublish(&volume.handle, &publication.target)).await,
            )?;
        }
        self.remove_mount_point(&publication.target).await?;
        self.change_publication(id, |one| (one.state, one.disk_sequence) = (State::Reserved, None));
        Ok(())
    }

    pub(super) async fn unstage(&self, id: &PublicationId) -> Result<(), CsiError> {
        let (volume, _) = self.entry(id).ok_or(CsiError::Interrupted)?;
        let Some(staging) = &volume.staging else { return Ok(()) };
        let driver = self.driver(&volume.driver)?;
        ignore_not_found(Box::pin(driver.unstage(&volume.handle, staging)).await)?;
        self.remove_mount_point(staging).await?;
        self.change_volume(id, |volume| volume.staging = None);
        Ok(())
    }

    pub(super) async fn remove_mount_point(&self, path: &Path) -> Result<(), CsiError> {
        if self.has_mounts(path).await? {
            return Err(CsiError::StillMounted(path.to_owned()));
        }
        let remove = |path: &Path| {
            directory::remove_mount_point(path);
            Ok(())
        };
        blocking(path, remove).await?;
        // A late mount may have come first. Once the path is gone, none can follow.
        if self.has_mounts(path).await? {
            return Err(CsiError::StillMounted(path.to_owned()));
        }
        Ok(())
    }
}

/// A volume that the driver no longer knows needs no unmount, if the mount table agrees.
fn ignore_not_found(result: Result<(), CsiError>) -> Result<(), CsiError> {
    result.or_else(|error| if error.has_code(Code::NotFound) { Ok(()) } else { Err(error) })
}
