//! VXLAN overlay for pod traffic between machines: one VXLAN-GPE device (IP packets directly in
//! UDP), and one route per remote node that maps its pod CIDR to its machine.
//!
//! The kernel forwards the packets, so traffic continues while the agent is down. All agents on a
//! machine share the device. Each route has the node's bridge IP as its source address: remote pods
//! reply to that IP, and a restarted agent recognizes its own routes by it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use quorate_objects::net::Ipv4Net;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::bridge::NetworkState;
use super::dns;
use super::netlink::{self, TunnelRoute, TunnelRoutes};
use crate::assignments::NodeRoutes;

/// The tunnel's device; the firewall knows it by its first letters ([`super::iptables`]).
const DEVICE: &str = "qr-pods";
/// The UDP port on which machines take each other's packets.
pub const PORT: u16 = 7201;
/// Encapsulation overhead per packet, with some margin.
const ENCAP_OVERHEAD_BYTES: u32 = 50;
/// MTU assumed when that of the host interface is unknown.
const DEFAULT_MTU: u32 = 1500;
/// Interval at which removed routes are restored; they are lost when Docker recreates a bridge.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before retrying a failed update.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// What the tunnel depends on, and whom it tells.
pub(crate) struct Overlay {
    /// This node's address.
    pub own: IpAddr,
    /// Where its own pods have theirs.
    pub range: watch::Receiver<Option<String>>,
    /// Is the bridge there?
    pub network: watch::Receiver<NetworkState>,
    pub routes: watch::Receiver<NodeRoutes>,
    /// Why pods elsewhere cannot be reached.
    pub problem: watch::Sender<Option<String>>,
}

impl Overlay {
    /// Keeps the routes as they should be. A node on a loopback address has no neighbours.
    pub async fn run(mut self, cancel: CancellationToken) {
        if self.own.is_loopback() {
            return;
        }
        loop {
            let problem = self.update().await.err();
            let wait = if problem.is_some() { RETRY_DELAY } else { RESYNC_INTERVAL };
            self.problem.send_if_modified(|present| {
                let news = *present != problem;
                if let Some(problem) = problem.as_ref().filter(|_| news) {
                    warn!(error = %problem, "failed to sync overlay routes; retrying");
                }
                *present = problem;
                news
            });
            let changed = tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(wait) => Ok(()),
                changed = self.routes.changed() => changed,
                changed = self.range.changed() => changed,
                changed = self.network.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    async fn update(&mut self) -> Result<(), String> {
        let ready = *self.network.borrow_and_update() == NetworkState::Ready;
        let bridge = self.range.borrow_and_update().as_deref().and_then(dns::address);
        let Some(bridge) = bridge.filter(|_| ready) else { return Ok(()) };
        let (routes, unknown) = routes(&self.routes.borrow_and_update(), self.own);
        if !routes.is_empty() || netlink::link_index(DEVICE).is_some() {
            let failed = |error| {
                format!(
                    "failed to set up the VXLAN overlay, so pods on other machines cannot be \
                     reached: {error}; check that the agent runs as root"
                )
            };
            let link = ensure_device(self.own).await.map_err(failed)?;
            let present = netlink::tunnel_routes(link).await.map_err(failed)?;
            // Other nodes accept only the node's address, which behind NAT is on no interface.
            let local = interface(self.own).map_or(Ipv4Addr::UNSPECIFIED, |(_, address)| address);
            let (delete, set) = changes(&present, &routes, local, bridge);
            netlink::change_tunnel_routes(link, delete, set).await.map_err(failed)?;
        }
        match unknown.as_slice() {
            [] => Ok(()),
            nodes => Err(format!(
                "pods of {} cannot be reached: the node address is not a valid IPv4 address, or \
                 the pod CIDR is invalid",
                nodes.join(", ")
            )),
        }
    }
}

/// Ranges with the machines that have them, and nodes that cannot be reached by the tunnel.
fn routes(nodes: &NodeRoutes, own: IpAddr) -> (BTreeMap<Ipv4Net, Ipv4Addr>, Vec<String>) {
    let (mut routes, mut unknown) = (BTreeMap::new(), Vec::new());
    for (node, route) in nodes {
        match (route.address.parse::<IpAddr>(), route.range.parse::<Ipv4Net>()) {
            // Its bridge is on this machine.
            (Ok(address), Ok(_)) if address == own || address.is_loopback() => {}
            (Ok(IpAddr::V4(address)), Ok(range)) => {
                routes.insert(range, address);
            }
            _ => unknown.push(node.clone()),
        }
    }
    (routes, unknown)
}

/// Returns the device's index.
async fn ensure_device(own: IpAddr) -> Result<u32, String> {
    if let Some(link) = netlink::link_index(DEVICE) {
        return Ok(link);
    }
    let mtu = mtu(own).saturating_sub(ENCAP_OVERHEAD_BYTES);
    netlink::add_tunnel(DEVICE, mtu, PORT).await?;
    info!(device = DEVICE, mtu, port = PORT, "created VXLAN device");
    netlink::link_index(DEVICE).ok_or_else(|| format!("the device {DEVICE} was removed"))
}

/// The interface that has the node's address.
fn interface(own: IpAddr) -> Option<(String, Ipv4Addr)> {
    netlink::local_addresses().ok()?.into_iter().find(|(_, address)| *address == own)
}

/// The MTU of that interface.
fn mtu(own: IpAddr) -> u32 {
    let file = interface(own).map(|(name, _)| format!("/sys/class/net/{name}/mtu"));
    let text = file.and_then(|file| std::fs::read_to_string(file).ok());
    text.and_then(|text| text.trim().parse().ok()).unwrap_or(DEFAULT_MTU)
}

/// The routes to delete and to set for the node with this bridge. Those of other nodes on this
/// machine have another source, and are left alone.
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

/// Removes the tunnel if no node of this machine uses it any more.
pub(crate) async fn remove_unused() {
    let Some(link) = netlink::link_index(DEVICE) else { return };
    if netlink::tunnel_routes(link).await.is_ok_and(|routes| routes.is_empty())
        && let Err(error) = netlink::delete_link(link).await
    {
        warn!(error, device = DEVICE, "failed to remove VXLAN device");
    }
}

#[cfg(test)]
#[path = "overlay_test.rs"]
mod tests;
