//! Overlay for pod traffic between machines: one tunnel device, and one route per remote node for
//! its pod CIDR. The device is VXLAN-GPE (IP packets directly in UDP), or with encryption
//! [`wireguard`].
//!
//! Traffic continues while the agent is down. All agents on a machine share the VXLAN device. Each
//! route has the node's bridge IP as its source address: remote pods reply to that IP, and a
//! restarted agent recognizes its own routes by it.

pub mod wireguard;
mod wireguard_state;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use quorate_assignments::{Assignments, NodeRoutes};
use quorate_netlink::{self as netlink, NetlinkError, TunnelRoute, TunnelRoutes, links};
use quorate_objects::net::Ipv4Net;
use quorate_objects::pod_network::{self, Encryption, WIREGUARD_PORT};
use tokio::sync::watch;
use tracing::{info, warn};

use self::wireguard::{WireGuard, WireGuardError};
use super::bridge::NetworkState;
use super::host::HostState;
use super::{RESYNC_INTERVAL, dns, name_list, publish};
use crate::condition::Reported;

/// Name of the VXLAN device. Firewall rules match both tunnel devices by the prefix `qr-`.
const DEVICE: &str = "qr-pods";
/// The UDP port of VXLAN.
pub const PORT: u16 = 7201;
/// Delay before retrying a failed update or polling for WireGuard handshakes.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The overlay's desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub routes: NodeRoutes,
    pub encryption: Encryption,
}

impl AsRef<NodeRoutes> for Settings {
    fn as_ref(&self) -> &NodeRoutes {
        &self.routes
    }
}

impl Settings {
    pub fn of(assignments: &Assignments) -> Self {
        Self { routes: assignments.routes(), encryption: assignments.encryption() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverlayState {
    /// Why pods on other machines are unreachable.
    pub problem: Option<String>,
    /// The condition [`pod_network::ENCRYPTED`].
    pub encryption: Option<Reported>,
    pub public_key: Option<String>,
}

/// A node on another machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    pub node: String,
    pub address: Ipv4Addr,
    pub cidr: Ipv4Net,
    /// The node's WireGuard public key; empty if it has none yet.
    pub public_key: String,
}

/// The sync task's inputs and outputs.
pub(crate) struct Overlay {
    /// The address at which other nodes reach this node.
    pub own: IpAddr,
    /// The node's address on the machine's interface. It differs from `own` behind NAT.
    pub local: IpAddr,
    pub wireguard: WireGuard,
    pub range: watch::Receiver<Option<String>>,
    pub network: watch::Receiver<NetworkState>,
    pub host: watch::Receiver<HostState>,
    pub settings: watch::Receiver<Settings>,
    /// The names of the devices that were set up.
    pub devices: watch::Sender<Vec<String>>,
    pub state: watch::Sender<OverlayState>,
}

impl Overlay {
    /// Reconciles the overlay's devices and routes. A node on a loopback address has no overlay.
    pub async fn run(mut self) {
        if self.own.is_loopback() {
            return;
        }
        loop {
            let state = self.update().await;
            let is_waiting =
                state.encryption.as_ref().is_some_and(|one| one.reason == pod_network::PREPARING);
            let is_settled = state.problem.is_none() && !is_waiting;
            if let Some(error) = state.problem.as_ref()
                && self.state.borrow().problem != state.problem
            {
                warn!(%error, "failed to sync the overlay; retrying");
            }
            publish(&self.state, state);
            publish(
                &self.devices,
                netlink::existing_links(&[DEVICE.to_owned(), self.wireguard.device.clone()]),
            );
            tokio::select! {
                () = tokio::time::sleep(if is_settled { RESYNC_INTERVAL } else { RETRY_DELAY }) => {}
                Ok(()) = self.settings.changed() => {}
                Ok(()) = self.range.changed() => {}
                Ok(()) = self.network.changed() => {}
                Ok(()) = self.host.changed() => {}
            }
        }
    }

    async fn update(&mut self) -> OverlayState {
        let ready = *self.network.borrow_and_update() == NetworkState::Ready;
        let bridge = self.range.borrow_and_update().as_deref().and_then(dns::address);
        let mtu = self.host.borrow_and_update().mtu;
        let Settings { routes, encryption } = self.settings.borrow_and_update().clone();
        let (Some(bridge), Some(mtu), true) = (bridge, mtu, ready) else {
            return self.state.borrow().clone();
        };
        let (remotes, unknown) = remotes(&routes, self.own);
        let encrypted = self.sync_wireguard(&remotes, encryption, bridge, mtu).await;
        // With encryption on, never fall back to plaintext VXLAN, even if WireGuard fails.
        let plain = if encryption == Encryption::WireGuard { &[][..] } else { &remotes };
        let failure = self.sync_vxlan(plain, bridge, mtu).await.err().map(|error| {
            format!(
                "failed to set up the VXLAN overlay, so pods on other machines cannot be reached: \
                 {error}; check that the agent runs as root"
            )
        });
        let invalid = (!unknown.is_empty()).then(|| {
            format!(
                "pods of {} cannot be reached: the node address is not a valid IPv4 address, or \
                 the pod CIDR is invalid",
                name_list(&unknown)
            )
        });
        let public_key = self.wireguard.public_key();
        OverlayState { problem: failure.or(invalid), encryption: encrypted, public_key }
    }

    async fn sync_vxlan(
        &self,
        remotes: &[Remote],
        bridge: Ipv4Addr,
        mtu: u32,
    ) -> Result<(), NetlinkError> {
        if netlink::link_index(DEVICE).is_none() {
            if remotes.is_empty() {
                return Ok(());
            }
            netlink::add_tunnel(DEVICE, mtu, PORT).await?;
            info!(device = DEVICE, mtu, port = PORT, "created VXLAN device");
        }
        let link = links::ensure_up(DEVICE, mtu).await?.index;
        // Pin the outer source address, because other nodes accept tunnel packets only from node
        // addresses.
        let local = match self.local {
            IpAddr::V4(local) if netlink::interface_with(self.local).is_some() => local,
            _ => Ipv4Addr::UNSPECIFIED,
        };
        let wanted = remotes.iter().map(|remote| (remote.cidr, remote.address)).collect();
        sync_routes(link, &wanted, local, bridge).await
    }

    async fn sync_wireguard(
        &mut self,
        remotes: &[Remote],
        encryption: Encryption,
        bridge: Ipv4Addr,
        mtu: u32,
    ) -> Option<Reported> {
        let in_use = encryption == Encryption::WireGuard;
        if encryption == Encryption::Off {
            if let Err(error) = self.wireguard.remove().await {
                warn!(%error, "failed to remove the WireGuard device");
            }
            return None;
        }
        let synced = async {
            let (link, waiting) = self.wireguard.sync(remotes, mtu, !in_use).await?;
            // Each route atomically replaces the VXLAN route, so no packet is left without a route.
            if in_use {
                let none = Ipv4Addr::UNSPECIFIED;
                let wanted = remotes.iter().map(|remote| (remote.cidr, none)).collect();
                sync_routes(link, &wanted, none, bridge).await?;
            }
            Ok::<_, WireGuardError>(waiting)
        };
        Some(match synced.await {
            Err(error) => Reported::failed(
                pod_network::FAILED,
                format!(
                    "failed to set up WireGuard: {error}; install wireguard-tools, and wireguard-go \
                     if the kernel lacks WireGuard"
                ),
            ),
            Ok(_) if in_use => Reported::passed("WireGuard"),
            // firewalld would reject the first packets.
            Ok(_) if !self.host.borrow().admits_wireguard => Reported::failed(
                pod_network::PREPARING,
                "the firewall does not admit the WireGuard device yet; see the agent's log"
                    .to_owned(),
            ),
            Ok(waiting) if waiting.is_empty() => {
                Reported::failed(pod_network::PREPARED, "WireGuard reaches all nodes".to_owned())
            }
            Ok(waiting) => Reported::failed(
                pod_network::PREPARING,
                format!(
                    "no WireGuard handshake with {} yet; open UDP port {WIREGUARD_PORT} between \
                     the nodes",
                    name_list(&waiting)
                ),
            ),
        })
    }
}

/// The nodes on other machines, and the names of those that the tunnel cannot reach.
pub fn remotes(nodes: &NodeRoutes, own: IpAddr) -> (Vec<Remote>, Vec<String>) {
    let (mut remotes, mut unknown) = (Vec::new(), Vec::new());
    for (node, route) in nodes {
        match (route.address.parse::<IpAddr>(), route.range.parse::<Ipv4Net>()) {
            // The node runs on this machine, so it needs no tunnel route.
            (Ok(address), Ok(_)) if address == own || address.is_loopback() => {}
            (Ok(IpAddr::V4(address)), Ok(cidr)) => {
                let (node, public_key) = (node.clone(), route.public_key.clone());
                remotes.push(Remote { node, address, cidr, public_key });
            }
            _ => unknown.push(node.clone()),
        }
    }
    (remotes, unknown)
}

async fn sync_routes(
    link: u32,
    wanted: &BTreeMap<Ipv4Net, Ipv4Addr>,
    local: Ipv4Addr,
    bridge: Ipv4Addr,
) -> Result<(), NetlinkError> {
    let (delete, set) = changes(&netlink::tunnel_routes(link).await?, wanted, local, bridge);
    netlink::change_tunnel_routes(link, delete, set).await
}

/// Returns the routes to delete and to set for the node whose bridge IP is `bridge`. Routes of
/// other nodes on this machine have a different source address, and are left alone.
fn changes(
    present: &TunnelRoutes,
    wanted: &BTreeMap<Ipv4Net, Ipv4Addr>,
    local: Ipv4Addr,
    bridge: Ipv4Addr,
) -> (Vec<Ipv4Net>, TunnelRoutes) {
    let own = present.iter().filter(|(_, route)| route.source == bridge);
    let delete = own.map(|(network, _)| *network).filter(|network| !wanted.contains_key(network));
    let set = (wanted.iter())
        .map(|(network, remote)| (*network, TunnelRoute { remote: *remote, local, source: bridge }))
        .filter(|(network, route)| present.get(network) != Some(route));
    (delete.collect(), set.collect())
}

/// Removes a cluster's WireGuard devices, and the VXLAN device if no node of this machine uses it.
pub(crate) async fn remove_unused(cluster: &str) {
    let mut unused = netlink::links_named(&wireguard::cluster_prefix(cluster));
    if let Some(link) = netlink::link_index(DEVICE)
        && netlink::tunnel_routes(link).await.is_ok_and(|routes| routes.is_empty())
    {
        unused.push(link);
    }
    for link in unused {
        if let Err(error) = netlink::delete_link(link).await {
            warn!(%error, link, "failed to remove a tunnel device");
        }
    }
}

#[cfg(test)]
#[path = "overlay_test.rs"]
mod tests;
