//! Baseline rules that every node has, with or without NetworkPolicies: MSS clamping, host ports,
//! anti-spoofing and tunnel protection. Policies on other nodes trust the source addresses of packets
//! that leave this node or arrive through the tunnel.

use std::net::{IpAddr, Ipv4Addr};

use quorate_objects::pod_network::Encryption;

use super::ruleset::{ADDRESS, PodNetwork};
use super::table::{FORWARD_HOOK, INPUT_HOOK, PREROUTING, PREROUTING_HOOK, Table};
use crate::WIREGUARD_PREFIX;
use crate::check::outside;
use crate::host::HostState;
use crate::host_ports::Forwards;
use crate::overlay::{PORT, Settings, remotes};

/// Combined size of the IP and TCP headers.
const HEADER_BYTES: u32 = 40;
const CIDR: &str = "ipv4_addr; flags interval; auto-merge";
const PORT_MAP: &str = "ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service";
const ANY_ADDRESS_PORT_MAP: &str = "inet_proto . inet_service : ipv4_addr . inet_service";

/// Builds the guard table for the node with address `own`. A node on a loopback address gets no
/// rules for the tunnel and for host ports.
pub fn build(
    network: PodNetwork<'_>,
    own: IpAddr,
    overlay: &Settings,
    host: HostState,
    mut ports: Forwards,
) -> Table {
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
    ports.extend(outside::host_port(network.cidr));
    forward_host_ports(&mut table, &ports);
    let nodes = overlay.routes.values().filter_map(|route| route.address.parse::<Ipv4Addr>().ok());
    table.set("nodes", ADDRESS, nodes.map(|address| address.to_string()));
    let tunnel = format!("udp dport {PORT}");
    let mut input = vec![format!("{tunnel} drop")];
    if overlay.encryption == Encryption::WireGuard {
        // If the WireGuard device is missing, pod packets would otherwise take the default route in
        // plaintext.
        let (remotes, _) = remotes(&overlay.routes, own);
        table.set("remote-pods", CIDR, remotes.iter().map(|remote| remote.cidr.to_string()));
        let plaintext = format!("ip daddr @remote-pods oifname != \"{WIREGUARD_PREFIX}*\" drop");
        table.chain("postrouting", Some("filter hook postrouting priority 0"), vec![plaintext]);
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

/// Takes the connections that Docker's rules leave to its userland proxy, where the host's input rules
/// would drop them: those of the node's own pods, and all of them after a reload of the firewall.
fn forward_host_ports(table: &mut Table, ports: &Forwards) {
    let (mut bound, mut unbound) = (Vec::new(), Vec::new());
    for ((from, protocol), to) in ports {
        let element = format!("{protocol} . {} : {} . {}", from.port(), to.ip(), to.port());
        if from.ip().is_unspecified() {
            unbound.push(element);
        } else {
            bound.push(format!("{} . {element}", from.ip()));
        }
    }
    table.set("host-ports", PORT_MAP, bound.into_iter());
    table.set("host-ports-any", ANY_ADDRESS_PORT_MAP, unbound.into_iter());
    let dnat = "meta l4proto { tcp, udp } dnat ip addr . port to";
    let port = "meta l4proto . th dport";
    let rules = vec![
        format!("{dnat} ip daddr . {port} map @host-ports"),
        format!("ip daddr != 127.0.0.0/8 fib daddr type local {dnat} {port} map @host-ports-any"),
    ];
    table.chain("publish", Some("nat hook prerouting priority -90"), rules);
}

#[cfg(test)]
mod tests {
    use quorate_assignments::NodeRoute;

    use super::*;
    use crate::services::table::Protocol;

    #[tokio::test]
    async fn nft_accepts_the_guard() {
        let route = NodeRoute {
            address: "192.0.2.2".into(),
            range: "10.144.1.0/24".into(),
            public_key: String::new(),
            answers_checks: true,
        };
        let network = PodNetwork { bridge: "qr0", cidr: "10.144.0.0/24".parse().unwrap() };
        let host = HostState { mtu: Some(1440), trusted_tunnel: true, admits_wireguard: true };
        for encryption in [Encryption::Off, Encryption::WireGuard] {
            let overlay = Settings { routes: [("n2".into(), route.clone())].into(), encryption };
            let table = |pod: &str| {
                let ports = [("192.0.2.1:80", Protocol::Tcp), ("0.0.0.0:53", Protocol::Udp)];
                let ports = ports.map(|(from, protocol)| {
                    ((from.parse().unwrap(), protocol), pod.parse().unwrap())
                });
                build(network, [192, 0, 2, 1].into(), &overlay, host, ports.into())
            };
            let (old, new) = (table("10.144.0.2:80"), table("10.144.0.3:80"));
            let script = old.create("t") + &new.update("t", &old).unwrap();
            assert_eq!(crate::command::nft_rejection(&script).await, None);
        }
    }
}
