//! Mounters: idle containers that keep a volume with a driver or options mounted on the node. Docker
//! mounts such a volume only while a container uses it.
//!
//! A mounter takes no start permit and is never inspected for a listing, so a mount that hangs
//! delays only the caller.

use std::path::PathBuf;

use bollard::models::{
    ContainerCreateBody, ContainerSummary, ContainerSummaryStateEnum, HostConfig, Mount, MountType,
    MountVolumeOptions,
};

use super::Docker;
use super::spec::{PAUSE_IMAGE, label};
use crate::{MountedVolume, RuntimeError};

const ROLE: &str = "mounter";
const TARGET: &str = "/volume";

pub(super) fn is_mounter(container: &ContainerSummary) -> bool {
    let role = container.labels.as_ref().and_then(|labels| labels.get(label::ROLE));
    role.is_some_and(|role| role == ROLE)
}

/// Whether the container has volumes and has not started. Inspecting it waits for its start, so a
/// listing for the whole node leaves it out: a hung mount would fail that listing.
pub(super) fn may_be_mounting(container: &ContainerSummary) -> bool {
    container.state == Some(ContainerSummaryStateEnum::CREATED)
        && container.mounts.iter().flatten().any(|mount| mount.name.is_some())
}

/// Includes the node, because several agents may share an engine.
fn container_name(node: &str, owner: &str, volume: &str) -> String {
    let hash = quorate_objects::fnv(format!("{node}/{volume}").as_bytes());
    format!("qr_MOUNT_{owner}_{hash:016x}")
}

impl Docker {
    pub(super) async fn start_mounter(
        &self,
        owner: &str,
        volume: &str,
    ) -> Result<Option<MountedVolume>, RuntimeError> {
        if !self.host().info.local {
            return Ok(None);
        }
        let name = container_name(&self.owner.node, owner, volume);
        if let Some(mounted) = self.mounted(&name).await? {
            return Ok(Some(mounted));
        }
        self.ensure_pause_image().await?;
        if let Err((id, error)) = self.run(&name, &self.mounter(owner, volume)).await {
            // After a timeout the engine is still mounting, and a removal would wait for that.
            if let Some(id) = id.filter(|_| !matches!(error, RuntimeError::Timeout(_))) {
                self.adapter.remove(&id).await?;
            }
            return Err(error);
        }
        let exited = || RuntimeError::Failed(format!("the container {name} has exited"));
        self.mounted(&name).await?.ok_or_else(exited).map(Some)
    }

    pub(super) async fn remove_mounters(
        &self,
        owner: &str,
        volume: Option<&str>,
    ) -> Result<(), RuntimeError> {
        if let Some(volume) = volume {
            return self.adapter.remove(&container_name(&self.owner.node, owner, volume)).await;
        }
        let all = self.adapter.list(self.owner.filters(Some(owner))).await?;
        for id in all.into_iter().filter(is_mounter).filter_map(|mounter| mounter.id) {
            self.adapter.remove(&id).await?;
        }
        Ok(())
    }

    /// The mount of the mounter `name`, if that runs.
    async fn mounted(&self, name: &str) -> Result<Option<MountedVolume>, RuntimeError> {
        let Some(found) = self.adapter.inspect(name).await? else { return Ok(None) };
        let pid = found.state.and_then(|state| state.pid).filter(|pid| *pid > 0);
        let source = found.mounts.into_iter().flatten().find_map(|mount| mount.source);
        Ok(pid.zip(source).map(|(pid, source)| MountedVolume {
            directory: source.into(),
            in_container: PathBuf::from(format!("/proc/{pid}/root{TARGET}")),
        }))
    }

    pub(super) fn mounter(&self, owner: &str, volume: &str) -> ContainerCreateBody {
        let mount = Mount {
            typ: Some(MountType::VOLUME),
            source: Some(volume.to_owned()),
            target: Some(TARGET.to_owned()),
            volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..Default::default() }),
            ..Default::default()
        };
        ContainerCreateBody {
            image: Some(PAUSE_IMAGE.to_owned()),
            labels: Some(self.owner.labels_with(&[(label::UID, owner), (label::ROLE, ROLE)])),
            network_disabled: Some(true),
            host_config: Some(HostConfig {
                network_mode: Some("none".to_owned()),
                mounts: Some(vec![mount]),
                ..Default::default()
            }),
            ..Default::default()
        }
    }
}
