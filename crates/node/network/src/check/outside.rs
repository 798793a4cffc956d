//! The check's stand-in for a machine outside the cluster: a second probe, behind a device that the
//! host's firewall treats like any other interface. Connections between the two probes take the paths
//! of a pod's outgoing connections and of a host port.

use std::net::{Ipv4Addr, SocketAddrV4};

use quorate_netlink::links::Attachment;
use quorate_objects::net::Ipv4Net;

use super::probe::{PORT, Probe, ProbeError};
use crate::OUTSIDE_DEVICE_PREFIX;
use crate::ipam::probe_address;
use crate::services::table::{Key, Protocol};

/// Reserved for tests by RFC 2544. Each pod CIDR selects a /30 of it.
const NETWORK: &str = "198.19.0.0/16";

/// The link's network, the host's address and the stand-in's.
fn addresses(pods: Ipv4Net) -> Option<(Ipv4Net, Ipv4Addr, Ipv4Addr)> {
    let all = NETWORK.parse::<Ipv4Net>().ok().filter(|all| !all.overlaps(&pods))?;
    let offset = u64::from(pods.nth(0)?.to_bits() >> 8) * 4 % all.size();
    let link = Ipv4Net::new(all.nth(offset)?, 30);
    Some((link, link.nth(1)?, link.nth(2)?))
}

/// The host port that leads the stand-in to the probe on the pod bridge.
pub fn host_port(pods: Ipv4Net) -> Option<(Key, SocketAddrV4)> {
    let (_, host, _) = addresses(pods)?;
    let key = (SocketAddrV4::new(host, PORT), Protocol::Tcp);
    Some((key, SocketAddrV4::new(probe_address(pods)?, PORT)))
}

/// Creates the stand-in for the probe `inside`.
pub(super) async fn create(inside: &Attachment) -> Result<Option<Probe>, ProbeError> {
    let Some((cidr, gateway, address)) = addresses(inside.cidr) else { return Ok(None) };
    let port = inside.port.replacen("qp", OUTSIDE_DEVICE_PREFIX, 1);
    let attachment = Attachment { port, bridge: None, mtu: inside.mtu, cidr, address, gateway };
    Probe::create(attachment).await.map(Some)
}

/// Whether a pod can connect to the outside, and the outside to a host port.
pub(super) async fn connects(inside: &Probe, outside: &Probe) -> (bool, bool) {
    let Attachment { address, gateway, .. } = outside.attachment;
    let [server, host_port] = [address, gateway].map(|ip| [SocketAddrV4::new(ip, PORT)]);
    tokio::join!(inside.connects(&server), outside.connects(&host_port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_on_one_machine_get_different_links() {
        let link = |pods: &str| addresses(pods.parse().unwrap()).map(|(link, ..)| link.to_string());
        assert_eq!(link("10.144.0.0/24").unwrap(), "198.19.64.0/30");
        assert_eq!(link("10.144.1.0/24").unwrap(), "198.19.64.4/30");
        assert_eq!(link("198.19.7.0/24"), None);
    }
}
