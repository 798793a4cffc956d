//! Docker helpers for `quorate up` and `quorate down`, which run without an agent: list the subnets
//! in use, and remove a cluster's containers, networks and volumes.

use super::adapter::{Adapter, Subnet};
use super::spec::label;
use crate::runtime::RuntimeError;

/// The ranges of all networks of the engine.
///
/// # Errors
/// When the engine cannot be reached.
pub async fn subnets(docker: &str) -> Result<Vec<Subnet>, RuntimeError> {
    Adapter::connect(docker).await?.subnets().await
}

/// What was removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Purged {
    /// Number of containers.
    pub containers: usize,
    /// Number of networks.
    pub networks: usize,
    /// Number of volumes.
    pub volumes: usize,
}

/// Removes all containers and networks with the cluster's label, and, when that is wanted, the
/// volumes of its claims with their data. Its agents must have ended.
///
/// # Errors
/// When the engine cannot be reached or refuses; what is gone by then stays gone.
pub async fn purge(docker: &str, cluster: &str, volumes: bool) -> Result<Purged, RuntimeError> {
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
    crate::network::overlay::remove_unused(cluster).await;
    crate::network::services::remove_tables(cluster).await;
    crate::network::proxy::routes::remove_lock(cluster);
    // Volumes that exist only for a pod are removed in any case.
    let of_pods = (!volumes).then(|| label::UID.to_owned());
    for volume in adapter.volumes(filter.into_iter().chain(of_pods).collect()).await? {
        adapter.remove_volume(&volume).await?;
        purged.volumes += 1;
    }
    Ok(purged)
}
