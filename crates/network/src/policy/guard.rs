//! Baseline rules that every node has, with or without NetworkPolicies: MSS clamping, anti-spoofing
//! and tunnel protection. Policies on other nodes trust the source addresses of packets that leave
//! this node or arrive through the tunnel.

use std::net::{IpAddr, Ipv4Addr};

use quorate_objects::pod_network::Encryption;

use super::ruleset::{ADDRESS, PodNetwork};
use super::table::{FORWARD_HOOK, INPUT_HOOK, PREROUTING, PREROUTING_HOOK, Table};
use crate::host::HostState;
use crate::overlay::wireguard::DEVICE_PREFIX;
use crate::overlay::{PORT, Settings, remotes};

/// Combined size of the IP and TCP headers.
const HEADER_BYTES: u32 = 40;
const CIDR: &str = "ipv4_addr; flags interval; auto-merge";

/// Builds the guard table for the node with address `own`. A node on a loopback address gets no
/// tunnel rules.
pub fn build(network: PodNetwork<'_>, own: IpAddr, overlay: &Settings, host: HostState) -> Table {
    let from_pod = format!("iifname \"{}\"", network.bridge);
    let mut table = Table::default();
    let spoofed = format!("{from_pod} ip saddr != {} drop", network.cidr);
    table.chain(PREROUTING, Some(PREROUTING_HOOK), vec![spoofed]);
    if let Some(mss) = host.mtu.map(|mtu| mtu.saturating_sub(HEADER_BYTES)) {
        let clamp = format!("tcp flags & (syn | rst) == syn tcp option maxseg size set {mss}");
        let rules =
            ["iifname", "oifname"].map(|way| format!("{way} \"{}\" {clamp}", network.bridge));
        table.chain("clamp", Some(FORWARD_HOOK), rules.to_vec());
    }
    if own.is_loopback() {
        return table;
    }
    let nodes = overlay.routes.values().filter_map(|route| route.address.parse::<Ipv4Addr>().ok());
    table.set("nodes", ADDRESS, nodes.map(|address| address.to_string()));
    let tunnel = format!("udp dport {PORT}");
    let mut input = vec![format!("{tunnel} drop")];
    if overlay.encryption == Encryption::WireGuard {
        // If the WireGuard device is missing, pod packets would otherwise take the default route in
        // plaintext.
        let (remotes, _) = remotes(&overlay.routes, own);
        table.set("remote-pods", CIDR, remotes.iter().map(|remote| remote.cidr.to_string()));
        let plaintext = format!("ip daddr @remote-pods oifname != \"{DEVICE_PREFIX}*\" drop");
        table.chain("postrouting", Some("postrouting priority 0"), vec![plaintext]);
    } else {
        input.insert(0, format!("{tunnel} ip saddr @nodes accept"));
    }
    if host.trusted_tunnel {
        input.push("iifname \"qr-*\" ct state new meta l4proto != icmp drop".to_owned());
    }
    table.chain("input", Some(INPUT_HOOK), input);
    // Stop pods and Service clients from forging tunnel packets, which would be masqueraded to this
    // node's address. The destination is not checked, because the tunnel listens on every address
    // of a node.
    let leaving = format!("{tunnel} ct direction original oifname != \"qr*\"");
    let forward =
        vec![format!("{leaving} {from_pod} drop"), format!("{leaving} ct status dnat drop")];
    table.chain("forward", Some(FORWARD_HOOK), forward);
    table
}
