//! Docker volumes: creates the cluster's volumes, lists Docker Compose's, and refuses to adopt one
//! that Compose is still using.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State};

use super::{Docker, spec};
use crate::{ComposeVolumes, RuntimeError, VolumeSpec};

const COMPOSE_PROJECT: &str = "com.docker.compose.project";
/// Maximum number of Compose volumes reported, which bounds the size of the Node object.
const MAX_REPORTED: usize = 256;

fn volumes_of(container: &ContainerSummary) -> impl Iterator<Item = &String> {
    container.mounts.iter().flatten().filter_map(|mount| mount.name.as_ref())
}

fn is_running(container: &ContainerSummary) -> bool {
    matches!(container.state, Some(State::RUNNING | State::PAUSED | State::RESTARTING))
}

impl Docker {
    pub(super) async fn provide_volume(&self, spec: &VolumeSpec) -> Result<PathBuf, RuntimeError> {
        let name = &spec.name;
        let volume = match self.adapter.volume(name).await? {
            Some(volume) => volume,
            None if spec.adopted => {
                return Err(RuntimeError::Failed(format!(
                    "the adopted Docker volume {name} does not exist on this node; restore it, or \
                     delete the PVC {} to start with an empty volume",
                    spec.claim
                )));
            }
            None => self.adapter.create_volume(spec::volume(&self.owner, spec)).await?,
        };
        if spec.adopted {
            let running = self.running_compose_containers().await?;
            if let Some(user) = running.iter().find(|one| volumes_of(one).any(|v| v == name)) {
                let user = user.names.iter().flatten().next().map_or("", String::as_str);
                return Err(RuntimeError::Failed(format!(
                    "Docker Compose's container {} uses the Docker volume {name}; stop it with \
                     `docker compose down`",
                    user.trim_start_matches('/')
                )));
            }
        }
        Ok(PathBuf::from(volume.mountpoint))
    }

    pub(super) async fn find_bind_mounts(&self) -> Result<Vec<(String, PathBuf)>, RuntimeError> {
        let mut found = Vec::new();
        for container in self.adapter.list(Vec::new()).await?.into_iter().filter(is_running) {
            let name = container.names.into_iter().flatten().next().unwrap_or_default();
            for source in container.mounts.into_iter().flatten().filter_map(|mount| mount.source) {
                found.push((name.trim_start_matches('/').to_owned(), PathBuf::from(source)));
            }
        }
        Ok(found)
    }

    pub(super) async fn find_compose_volumes(&self) -> Result<ComposeVolumes, RuntimeError> {
        let all = BTreeSet::from_iter(self.adapter.volumes(vec![COMPOSE_PROJECT.into()]).await?);
        if all.is_empty() {
            return Ok(ComposeVolumes::new());
        }
        let running = self.running_compose_containers().await?;
        let used: BTreeSet<&String> = running.iter().flat_map(volumes_of).collect();
        Ok(all.iter().take(MAX_REPORTED).map(|name| (name.clone(), used.contains(name))).collect())
    }

    async fn running_compose_containers(&self) -> Result<Vec<ContainerSummary>, RuntimeError> {
        let mut all = self.adapter.list(vec![COMPOSE_PROJECT.into()]).await?;
        all.retain(|one| {
            // Exclude pod containers, which inherit the label if Docker Compose built their image.
            let is_pod = one.labels.as_ref().is_some_and(|l| l.contains_key(spec::label::UID));
            !is_pod && is_running(one)
        });
        Ok(all)
    }
}
