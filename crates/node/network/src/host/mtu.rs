//! Pod MTU: derives it from the machine's interfaces and applies it to pods.
//!
//! Docker's MTU option cannot change after a network is created, so the agent sets the MTU on each
//! pod's device.

use std::net::IpAddr;

use quorate_netlink as netlink;
use quorate_netlink::netns::Namespace;
use quorate_netlink::{NetlinkError, links};
use quorate_runtime::{ContainerInfo, Role};
use tracing::{debug, warn};

/// Cap on the detected MTU. Jumbo frames are opt-in, because every node and path must support them.
const ETHERNET: u32 = 1500;
/// Size of WireGuard's headers, which are longer than VXLAN-GPE's. It is always reserved, so that
/// enabling encryption does not change the pod MTU.
const TUNNEL_OVERHEAD: u32 = 60;

/// The MTU for the pods of a node that has `address` on one of its interfaces.
pub async fn detect(address: IpAddr) -> Result<u32, NetlinkError> {
    let mut mtu = links::default_route_mtu().await?.unwrap_or(ETHERNET).min(ETHERNET);
    if address.is_loopback() {
        return Ok(mtu);
    }
    if let Some(interface) = netlink::interface_with(address) {
        mtu = mtu.min(links::get(&interface).await?.mtu);
    }
    Ok(mtu.saturating_sub(TUNNEL_OVERHEAD))
}

/// Warns if `--mtu` is too large for the interface. The value is still used, because the operator
/// may be about to raise the interface's MTU.
pub async fn warn_if_too_large(mtu: u32, address: IpAddr) {
    let Some(interface) = netlink::interface_with(address) else { return };
    let Ok(link) = links::get(&interface).await else { return };
    let limit = link.mtu.saturating_sub(TUNNEL_OVERHEAD);
    if mtu > limit {
        warn!(
            mtu,
            limit, interface, "--mtu exceeds the interface's; tunnel packets will be fragmented"
        );
    }
}

/// Sets the MTU of the running sandboxes in `records`. If that fails, MSS clamping still protects
/// TCP.
pub async fn apply(records: &[ContainerInfo], bridge: &str, mtu: u32) {
    let Some(bridge) = netlink::link_index(bridge) else { return };
    // Host-network sandboxes have no IP.
    let has_network = |record: &&ContainerInfo| {
        record.role == Role::Sandbox && record.is_running() && record.ip.is_some()
    };
    for record in records.iter().filter(has_network) {
        let Some(Ok(namespace)) = record.pid.map(Namespace::of_process) else { continue };
        if let Err(error) = links::set_pod_mtu(&namespace, bridge, mtu).await {
            debug!(pod = %record.pod, %error, "failed to set the pod's MTU");
        }
    }
}
