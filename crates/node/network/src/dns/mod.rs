//! Cluster DNS for this node's pods.
//!
//! The DNS server is a process of its own (`process`), so that names resolve while the agent is
//! down. The agent (`supervisor`) writes the records to a file and keeps the server running. The
//! server answers cluster names from that file, and forwards other queries to the node's upstream
//! DNS servers.

mod cache;
mod compose;
mod files;
mod health;
mod listener;
mod loopback;
mod process;
mod query;
mod records;
pub mod resolv_conf;
mod supervisor;
mod swarm;
mod upstream;
mod zone;

use std::net::Ipv4Addr;

use quorate_netlink::local_addresses;

pub use self::compose::{sandbox_resolver, with_own_names};
pub use self::files::prepare;
pub(crate) use self::files::replace;
pub use self::process::{DnsOptions, run_dns};
pub use self::records::fittest;
pub use self::supervisor::ClusterDns;

/// The cluster domain, which is the same in every cluster.
pub const DOMAIN: &str = "cluster.local";
const PORT: u16 = 53;
const MAX_MESSAGE_BYTES: usize = 65_535;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Transport {
    Udp,
    Tcp,
}

/// The DNS server's address in a node's pod CIDR, which is the bridge's address.
#[must_use]
pub fn address(cidr: &str) -> Option<Ipv4Addr> {
    let network: Ipv4Addr = cidr.split_once('/')?.0.parse().ok()?;
    u32::from(network).checked_add(1).map(Ipv4Addr::from)
}

#[cfg(test)]
#[path = "dns_test.rs"]
mod tests;
