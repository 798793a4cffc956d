//! Selects the machine's additional addresses, such as a public IP, on which NodePorts and load
//! balancers are served as well as on the node's address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use quorate_objects::net::Ipv4Net;

use super::table::{Exposure, Plan, Table};
use crate::OUTSIDE_DEVICE_PREFIX;

/// Limit on additional addresses, because each one duplicates the rules of those Services.
const MAX_ADDRESSES: usize = 7;
/// Name prefixes of the devices that lead only to containers, or to the network check.
const INTERNAL_DEVICES: [&str; 4] = ["qr", "docker", "br-", OUTSIDE_DEVICE_PREFIX];

/// Which of the machine's addresses are served.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The node's address on its interface. Behind NAT, it differs from the advertised address.
    pub local: IpAddr,
    /// `--nodeport-addresses`; empty allows all.
    pub allowed: Vec<Ipv4Net>,
}

impl Selection {
    /// Selects the addresses to serve from `machine`, a list of (device, address) pairs.
    pub fn choose(&self, machine: Vec<(String, Ipv4Addr)>, plan: &Plan) -> Vec<Ipv4Addr> {
        if self.local.is_loopback() {
            return Vec::new();
        }
        let floating = plan.table.iter().filter(|(_, one)| one.exposure == Exposure::Floating);
        let floating: BTreeSet<Ipv4Addr> = floating.map(|(key, _)| *key.0.ip()).collect();
        let is_wanted = |(device, ip): &(String, Ipv4Addr)| {
            let is_internal = INTERNAL_DEVICES.iter().any(|prefix| device.starts_with(prefix));
            let is_allowed =
                self.allowed.is_empty() || self.allowed.iter().any(|c| c.contains(*ip));
            let is_special = ip.is_loopback() || ip.is_link_local() || floating.contains(ip);
            *ip == self.local || (is_allowed && !is_internal && !is_special)
        };
        let wanted = machine.into_iter().filter(is_wanted).map(|(_, ip)| ip);
        let mut chosen: Vec<Ipv4Addr> = wanted.filter(|ip| !plan.nodes.contains(ip)).collect();
        chosen.sort_by_key(|ip| (*ip != self.local, *ip));
        chosen.dedup();
        chosen.truncate(MAX_ADDRESSES);
        chosen
    }
}

/// Copies the frontends on the node's address to each of `addresses`, without overwriting other
/// Services.
pub fn extend(table: &mut Table, addresses: &[Ipv4Addr]) {
    let own = table.iter().filter(|(_, one)| {
        !addresses.is_empty() && matches!(one.exposure, Exposure::NodePort | Exposure::OnNode)
    });
    let own: Vec<_> = own.map(|(key, frontend)| (*key, frontend.clone())).collect();
    for ((address, protocol), frontend) in own {
        for ip in addresses {
            let key = (SocketAddrV4::new(*ip, address.port()), protocol);
            table.entry(key).or_insert_with(|| frontend.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_only_external_addresses() {
        let ip = |first| Ipv4Addr::new(first, 0, 0, 1);
        let machine = [("lo", 127), ("eth0", 10), ("eth1", 203), ("docker0", 172), ("qr12", 11)];
        let plan = Plan { nodes: [ip(10)].into(), ..Plan::default() };
        let choose = |local: u8, allowed: &[Ipv4Net]| {
            let machine = machine.map(|(device, first)| (device.to_owned(), ip(first))).to_vec();
            Selection { local: ip(local).into(), allowed: allowed.to_vec() }.choose(machine, &plan)
        };
        let private = [Ipv4Net::new(ip(10), 8)];
        assert_eq!(choose(10, &[]), [ip(203)]);
        assert!(choose(10, &private).is_empty() && choose(127, &[]).is_empty());
        assert_eq!(choose(203, &private), [ip(203)], "the address behind NAT");
    }
}
