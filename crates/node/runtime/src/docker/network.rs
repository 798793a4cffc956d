//! Creates and configures the Docker network of a node's pods.

use std::sync::atomic::Ordering;

use quorate_netlink::bridge;
use quorate_objects::net::Ipv4Net;
use tracing::info;

use super::{Docker, Subnet, spec};
use crate::RuntimeError;

/// Network option that keeps Docker from dropping packets to unpublished ports. Docker's nftables
/// backend has no chain in which the agent could accept them.
const UNPROTECTED: (&str, &str) =
    ("com.docker.network.bridge.gateway_mode_ipv4", "nat-unprotected");

impl Docker {
    /// Enables netfilter and hairpin mode on the bridge, which pods need and Docker does not set
    /// up. Idempotent.
    async fn configure_network(&self) {
        self.network_is_stale.store(false, Ordering::Relaxed);
        bridge::enable_netfilter(&self.owner.bridge()).await;
        bridge::enable_hairpin(&self.owner.bridge()).await;
    }

    /// Recreates the pod network if it was removed or no longer fits, and returns whether it does. The next resync
    /// reports a failure.
    pub(super) async fn repair_network(&self) -> bool {
        let last = self.cidr.lock().await;
        let Some(cidr) = last.as_deref() else { return false };
        self.reconcile_network(cidr).await.is_ok()
    }

    /// Ensures that the pod network exists with this CIDR. Idempotent.
    pub(super) async fn reconcile_network(&self, cidr: &str) -> Result<(), RuntimeError> {
        let name = self.owner.network();
        let nftables = self.adapter.uses_nftables().await?;
        if let Some(present) = self.adapter.network(&name).await? {
            let subnets = present.ipam.and_then(|i| i.config).unwrap_or_default();
            let is_unprotected = present.options.is_some_and(|o| o.contains_key(UNPROTECTED.0));
            if is_unprotected == nftables
                && subnets.iter().any(|c| c.subnet.as_deref() == Some(cidr))
            {
                self.configure_network().await;
                return Ok(());
            }
            // Docker networks are immutable, so recreate it. Docker refuses the removal while pods
            // use the network.
            self.adapter.remove_network(&name).await.map_err(|error| {
                RuntimeError::Failed(format!(
                    "failed to recreate pod network {name} for a new pod CIDR or Docker firewall \
                     backend: {error}; drain the node, and restart Docker without live-restore"
                ))
            })?;
        }
        let mut request = spec::network(&self.owner, cidr);
        if nftables {
            let options = request.options.get_or_insert_default();
            options.insert(UNPROTECTED.0.to_owned(), UNPROTECTED.1.to_owned());
        }
        if let Err(error) = self.adapter.create_network(request).await {
            let overlaps = |other: &Subnet| {
                cidr.parse().is_ok_and(|range: Ipv4Net| range.overlaps(&other.range))
            };
            let others = self.adapter.subnets().await.unwrap_or_default();
            let others: Vec<String> = others
                .iter()
                .filter(|other| other.network != name && overlaps(other))
                .map(|other| format!("{} ({})", other.network, other.range))
                .collect();
            let hint = if others.is_empty() {
                String::new()
            } else {
                format!(
                    "; it overlaps with the Docker network {}: if that is unused, \"docker \
                     network rm\" it, else start the cluster with another pod CIDR",
                    others.join(", ")
                )
            };
            return Err(RuntimeError::Failed(format!(
                "failed to create pod network {name} with {cidr}: {error}{hint}"
            )));
        }
        info!(network = name, cidr, "created pod network");
        self.configure_network().await;
        Ok(())
    }
}
