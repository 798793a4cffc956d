//! Docker helpers for `quorate up` and `quorate down`, which run without an agent: list the subnets
//! in use, and remove a cluster's containers, networks and volumes.

use super::adapter::{Adapter, Subnet};
use super::spec::label;
use crate::RuntimeError;

/// The subnets of all of the engine's networks.
///
/// # Errors
/// If the engine is unreachable.
pub async fn subnets(docker: &str) -> Result<Vec<Subnet>, RuntimeError> {
    Adapter::connect(docker).await?.subnets().await
}

/// Counts of the objects that [`purge`] removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Purged {
    pub containers: usize,
    pub networks: usize,
    pub volumes: usize,
}

/// Removes all containers and networks with the cluster's label. If `volumes` is set, also removes
/// its PVC volumes and their data. The cluster's agents must be stopped first.
/// `after_networks` runs once the networks are gone, even if a volume then cannot be removed.
///
/// # Errors
/// If the engine is unreachable or rejects a call. Earlier removals are not rolled back.
pub async fn purge(
    docker: &str,
    cluster: &str,
    volumes: bool,
    after_networks: impl Future<Output = ()>,
) -> Result<Purged, RuntimeError> {
    let adapter = Adapter::connect(docker).await?;
    let filter = vec![format!("{}={cluster}", label::CLUSTER)];
    let mut purged = Purged::default();
    for container in adapter.list(filter.clone()).await? {
        if let Some(id) = container.id {
            adapter.remove(&id).await?;
            purged.containers += 1;
        }
    }
    for network in adapter.networks(filter.clone()).await? {
        adapter.remove_network(&network).await?;
        purged.networks += 1;
    }
    after_networks.await;
    // Pod-scoped volumes are always removed.
    let of_pods = (!volumes).then(|| label::UID.to_owned());
    for volume in adapter.volumes(filter.into_iter().chain(of_pods).collect()).await? {
        adapter.remove_volume(&volume).await?;
        purged.volumes += 1;
    }
    Ok(purged)
}
