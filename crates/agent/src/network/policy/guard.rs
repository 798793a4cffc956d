//! Anti-spoofing rules, which every node has whether or not policies select its pods: policies on
//! other nodes trust the source addresses that leave this one and that come out of the tunnel.

use std::net::{IpAddr, Ipv4Addr};

use super::ruleset::{ADDRESS, PodNetwork};
use super::table::{FORWARD_HOOK, INPUT_HOOK, PREROUTING, PREROUTING_HOOK, Table};
use crate::assignments::NodeRoutes;
use crate::network::overlay::PORT;

/// The table of a node with the address `own`. A node on a loopback address has no tunnel.
pub fn build(network: PodNetwork<'_>, own: IpAddr, routes: &NodeRoutes) -> Table {
    let from_pod = format!("iifname \"{}\"", network.bridge);
    let mut table = Table::default();
    let spoofed = format!("{from_pod} ip saddr != {} drop", network.cidr);
    table.chain(PREROUTING, Some(PREROUTING_HOOK), vec![spoofed]);
    if own.is_loopback() {
        return table;
    }
    let nodes = routes.values().filter_map(|route| route.address.parse::<Ipv4Addr>().ok());
    table.set("nodes", ADDRESS, nodes.map(|address| address.to_string()));
    let tunnel = format!("udp dport {PORT}");
    let input = vec![format!("{tunnel} ip saddr @nodes accept"), format!("{tunnel} drop")];
    table.chain("input", Some(INPUT_HOOK), input);
    // Packets of pods and of Services' clients would be masqueraded to this node's address. The
    // destination is not checked, because the tunnel listens on every address of a node.
    let leaving = format!("{tunnel} ct direction original oifname != \"qr*\"");
    let forward =
        vec![format!("{leaving} {from_pod} drop"), format!("{leaving} ct status dnat drop")];
    table.chain("forward", Some(FORWARD_HOOK), forward);
    table
}
