//! VXLAN overlay for pod traffic between machines: one VXLAN-GPE device (IP packets directly in
//! UDP), and one route per remote node that maps its pod CIDR to its machine.
//!
//! The kernel forwards the packets, so traffic continues while the agent is down. All agents on a
//! machine share the device. Each route has the node's bridge IP as its source address: remote pods
//! reply to that IP, and a restarted agent recognizes its own routes by it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use quorate_objects::net::Ipv4Net;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::bridge::NetworkState;
use super::command::{run, run_with};
use super::dns;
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
        if !routes.is_empty() || Path::new("/sys/class/net").join(DEVICE).exists() {
            let failed = |error| {
                format!(
                    "failed to set up the VXLAN overlay, so pods on other machines cannot be \
                     reached: {error}; check that the agent runs as root"
                )
            };
            ensure_device(self.own).await.map_err(failed)?;
            set(bridge, &routes).await.map_err(failed)?;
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
fn routes(nodes: &NodeRoutes, own: IpAddr) -> (BTreeMap<String, Ipv4Addr>, Vec<String>) {
    let (mut routes, mut unknown) = (BTreeMap::new(), Vec::new());
    for (node, route) in nodes {
        match (route.address.parse::<IpAddr>(), route.range.parse::<Ipv4Net>()) {
            // Its bridge is on this machine.
            (Ok(address), Ok(_)) if address == own || address.is_loopback() => {}
            (Ok(IpAddr::V4(address)), Ok(range)) => {
                routes.insert(range.to_string(), address);
            }
            _ => unknown.push(node.clone()),
        }
    }
    (routes, unknown)
}

async fn ensure_device(own: IpAddr) -> Result<(), String> {
    if Path::new("/sys/class/net").join(DEVICE).exists() {
        return Ok(());
    }
    let (mtu, port) = (mtu(own).saturating_sub(ENCAP_OVERHEAD_BYTES).to_string(), PORT.to_string());
    let add = ["link", "add", DEVICE, "mtu", &mtu, "type", "vxlan", "external", "gpe"];
    match run("ip", &[&add[..], &["dstport", &port]].concat()).await {
        Ok(_) => info!(device = DEVICE, mtu, port, "created VXLAN device"),
        // Another agent of this machine was faster.
        Err(error) if error.contains("File exists") => debug!(error, "VXLAN device already exists"),
        Err(error) => return Err(error),
    }
    run("ip", &["link", "set", DEVICE, "up"]).await.map(drop)
}

/// What the network of the node's address passes on at once.
fn mtu(own: IpAddr) -> u32 {
    let is_own = |address: &nix::ifaddrs::InterfaceAddress| {
        let ip = address.address.as_ref().and_then(|a| a.as_sockaddr_in()).map(|a| a.ip());
        ip.map(IpAddr::V4) == Some(own)
    };
    let mut all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let file = all.find(is_own).map(|found| format!("/sys/class/net/{}/mtu", found.interface_name));
    let text = file.and_then(|file| std::fs::read_to_string(file).ok());
    text.and_then(|text| text.trim().parse().ok()).unwrap_or(DEFAULT_MTU)
}

/// Sets the routes of the node with this bridge, and removes what else it has.
async fn set(bridge: Ipv4Addr, routes: &BTreeMap<String, Ipv4Addr>) -> Result<(), String> {
    let bridge = bridge.to_string();
    let present = run("ip", &["-4", "route", "show", "dev", DEVICE, "src", &bridge]).await?;
    let present: BTreeSet<&str> =
        present.lines().filter_map(|line| line.split_whitespace().next()).collect();
    let changes = changes(&present, routes, &bridge);
    run_with("ip", &["-batch", "-"], &changes).await.map(drop)
}

fn changes(present: &BTreeSet<&str>, routes: &BTreeMap<String, Ipv4Addr>, bridge: &str) -> String {
    let mut text = String::new();
    for gone in present.iter().filter(|range| !routes.contains_key(**range)) {
        let _ = writeln!(text, "route del {gone} dev {DEVICE}");
    }
    for (range, machine) in routes {
        let _ = writeln!(
            text,
            "route replace {range} encap ip id 0 dst {machine} dev {DEVICE} src {bridge}"
        );
    }
    text
}

/// Removes the tunnel if no node of this machine uses it any more.
pub(crate) async fn remove_unused() {
    let routes = run("ip", &["-4", "route", "show", "dev", DEVICE]).await;
    if routes.is_ok_and(|routes| routes.is_empty())
        && let Err(error) = run("ip", &["link", "del", DEVICE]).await
    {
        warn!(error, device = DEVICE, "failed to remove VXLAN device");
    }
}

#[cfg(test)]
#[path = "overlay_test.rs"]
mod tests;
