//! nftables ruleset for NetworkPolicies. No I/O. The rules contain only addresses and numbers,
//! never user-supplied text.
//!
//! Egress and ingress have separate base chains, so a packet between two local pods must pass both.
//! Pods appear only as set elements, so their changes leave the chains alone. The node's own
//! connections to its pods pass no forward hook, and are therefore always allowed.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_assignments::policies::{PeerGroup, Policies, Policy};
use quorate_objects::net::Ipv4Net;

use super::table::{FORWARD_HOOK, INPUT_HOOK, PREROUTING, PREROUTING_HOOK, Table};

/// nftables set types.
pub const ADDRESS: &str = "ipv4_addr";
const ADDRESS_PAIR: &str = "ipv4_addr . ipv4_addr";
const DESTINATION: &str = "ipv4_addr . inet_proto . inet_service";
/// IP protocol numbers; nft would look the names up in /etc/protocols.
const PROTOCOLS: [(&str, u8); 3] = [("TCP", 6), ("UDP", 17), ("SCTP", 132)];
const DNS_PORT: u32 = 53;
/// Protocols of the DNS server, and the names that its ports have in Kubernetes.
const DNS_PORT_NAMES: [(&str, &str); 2] = [("UDP", "dns"), ("TCP", "dns-tcp")];

/// An inclusive range.
type Range = (u32, u32);

#[derive(Clone, Copy)]
pub struct PodNetwork<'a> {
    pub bridge: &'a str,
    pub cidr: Ipv4Net,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    pub const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];

    /// The direction's name, and the packet fields that hold the local pod's and the peer's
    /// address.
    fn fields(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Ingress => ("ingress", "ip daddr", "ip saddr"),
            Self::Egress => ("egress", "ip saddr", "ip daddr"),
        }
    }

    fn is_restricted_by(self, policy: &Policy) -> bool {
        let types = policy.spec.policy_types.as_deref().unwrap_or_default();
        match self {
            Self::Ingress => types.is_empty() || types.iter().any(|kind| kind == "Ingress"),
            Self::Egress if types.is_empty() => {
                policy.spec.egress.iter().flatten().next().is_some()
            }
            Self::Egress => types.iter().any(|kind| kind == "Egress"),
        }
    }
}

/// The directions in which policies isolate a pod.
pub fn isolation(policies: &Policies, pod: &Pod) -> Vec<Direction> {
    let isolates = |direction: &Direction| {
        let mut all = policies.by_name.values();
        all.any(|policy| direction.is_restricted_by(policy) && policy.selects(pod))
    };
    Direction::BOTH.into_iter().filter(isolates).collect()
}

/// The ipBlocks from which the policies admit TCP connections to `address` of a pod; `None` if they
/// admit every client.
pub fn outside_sources(
    policies: &Policies,
    pod: &Pod,
    address: SocketAddrV4,
) -> Option<Vec<IPBlock>> {
    let isolates = |it: &&Policy| Direction::Ingress.is_restricted_by(it) && it.selects(pod);
    let selecting: Vec<&Policy> = policies.by_name.values().filter(isolates).collect();
    let named = destination(*address.ip(), "TCP", address.port()).unwrap_or_default();
    let mut blocks = Vec::new();
    for rule in selecting.iter().flat_map(|policy| rules(policies, policy, Direction::Ingress)) {
        let has_port = rule.ports.is_empty()
            || contains(&rule.port_ranges("TCP"), address.port().into())
            || rule.local_named_ports(&[(*address.ip(), pod)]).contains(&named);
        if !has_port {
            continue;
        }
        if rule.peers.is_empty() {
            return None;
        }
        blocks.extend(rule.peers.iter().filter_map(|peer| peer.ip_block.clone()));
    }
    (!selecting.is_empty()).then_some(blocks)
}

/// A running sandbox.
pub struct Sandbox {
    pub ip: Ipv4Addr,
    /// `None` if the pod is no longer assigned to the node, in which case no allow rule applies to
    /// it.
    pub pod: Option<Arc<Pod>>,
    pub isolation: Vec<Direction>,
}

/// An ingress or egress rule.
struct Rule<'a> {
    peers: &'a [NetworkPolicyPeer],
    ports: &'a [NetworkPolicyPort],
    group: Option<(u64, &'a PeerGroup)>,
}

fn rules<'a>(policies: &'a Policies, policy: &'a Policy, direction: Direction) -> Vec<Rule<'a>> {
    let (lists, ids): (Vec<_>, _) = match direction {
        Direction::Ingress => {
            let all = policy.spec.ingress.iter().flatten();
            (all.map(|rule| (&rule.from, &rule.ports)).collect(), &policy.ingress_groups)
        }
        Direction::Egress => {
            let all = policy.spec.egress.iter().flatten();
            (all.map(|rule| (&rule.to, &rule.ports)).collect(), &policy.egress_groups)
        }
    };
    let mut rules = Vec::new();
    for (index, (peers, ports)) in lists.into_iter().enumerate() {
        rules.push(Rule {
            peers: peers.as_deref().unwrap_or_default(),
            ports: ports.as_deref().unwrap_or_default(),
            group: ids.get(index).and_then(|id| Some((*id, policies.groups.get(id)?))),
        });
    }
    rules
}

/// Builds the node's policy table, which is empty if no sandbox is isolated. A policy whose name is
/// not `included` allows nothing, and its pods stay isolated.
pub fn build(
    network: PodNetwork<'_>,
    policies: &Policies,
    included: impl Fn(&String) -> bool,
    sandboxes: &[Sandbox],
) -> Table {
    let mut table = Table::default();
    if sandboxes.iter().all(|sandbox| sandbox.isolation.is_empty()) {
        return table;
    }
    // Link-local addresses would bypass the rules below.
    let ipv6 = format!("iifname \"{}\" meta nfproto ipv6 drop", network.bridge);
    table.chain(PREROUTING, Some(PREROUTING_HOOK), vec![ipv6]);
    table.set("hairpin", ADDRESS_PAIR, sandboxes.iter().map(|s| format!("{0} . {0}", s.ip)));
    for direction in Direction::BOTH {
        let (name, local, _) = direction.fields();
        let isolated = sandboxes.iter().filter(|sandbox| sandbox.isolation.contains(&direction));
        table.set(&format!("isolated-{name}"), ADDRESS, isolated.map(|s| s.ip.to_string()));
        let mut filter = vec![
            "ct state established,related accept".to_owned(),
            "ip saddr . ip daddr @hairpin accept".to_owned(),
        ];
        let restricting = (policies.by_name.iter())
            .filter(|(name, policy)| included(name) && direction.is_restricted_by(policy));
        for (index, (_, policy)) in restricting.enumerate() {
            let chain = format!("{name}-{index}");
            add_policy(&mut table, &chain, network, direction, policies, policy, sandboxes);
            filter.push(format!("{local} @{chain}-pods jump {chain}"));
        }
        filter.push("drop".to_owned());
        table.chain(&format!("filter-{name}"), None, filter);
        let mut dispatch = vec![format!("{local} @isolated-{name} goto filter-{name}")];
        match direction {
            Direction::Ingress => dispatch.extend(drop_broadcasts(network)),
            Direction::Egress => table.chain("input-egress", Some(INPUT_HOOK), dispatch.clone()),
        }
        table.chain(&format!("forward-{name}"), Some(FORWARD_HOOK), dispatch);
    }
    table
}

/// Rule that drops broadcasts and multicasts, which the bridge would also flood to isolated pods.
fn drop_broadcasts(network: PodNetwork<'_>) -> Option<String> {
    let PodNetwork { bridge, cidr } = network;
    let (first, last) = (cidr.nth(1)?, cidr.nth(cidr.size().checked_sub(2)?)?);
    Some(format!("oifname \"{bridge}\" ip daddr != {first}-{last} drop"))
}

/// Adds a policy's chain of accept rules, and the set of the pods that it selects.
fn add_policy(
    table: &mut Table,
    chain: &str,
    network: PodNetwork<'_>,
    direction: Direction,
    policies: &Policies,
    policy: &Policy,
    sandboxes: &[Sandbox],
) {
    let pods: Vec<(Ipv4Addr, &Pod)> = (sandboxes.iter())
        .filter_map(|sandbox| Some((sandbox.ip, sandbox.pod.as_deref()?)))
        .filter(|(_, pod)| policy.selects(pod))
        .collect();
    table.set(&format!("{chain}-pods"), ADDRESS, pods.iter().map(|(ip, _)| ip.to_string()));
    let mut lines = Vec::new();
    for (index, rule) in rules(policies, policy, direction).iter().enumerate() {
        let mut ports = rule.numeric_port_matches();
        if rule.ports.iter().any(|port| matches!(port.port, Some(IntOrString::String(_)))) {
            let set = format!("{chain}-ports-{index}");
            let named = match direction {
                Direction::Ingress => rule.local_named_ports(&pods),
                Direction::Egress => rule.peer_named_ports(),
            };
            table.set(&set, DESTINATION, named.into_iter());
            ports.push(format!("ip daddr . meta l4proto . th dport @{set}"));
        }
        for peer in rule.peer_matches(table, direction) {
            lines.extend(ports.iter().map(|port| format!("{peer} {port} accept")));
        }
        if let Some(server) = network.cidr.nth(1).filter(|_| direction == Direction::Egress) {
            lines.extend(rule.dns_rules(server));
        }
    }
    table.chain(chain, None, lines);
}

impl Rule<'_> {
    /// Match expressions for the rule's peers, one per alternative. An empty string matches
    /// everything.
    fn peer_matches(&self, table: &mut Table, direction: Direction) -> Vec<String> {
        if self.peers.is_empty() {
            return vec![String::new()];
        }
        let (_, _, field) = direction.fields();
        let mut matches = Vec::new();
        if let Some((id, group)) = self.group {
            let pods = group.peers.iter().filter(|peer| peer.port.is_none());
            table.set(&format!("peers-{id}"), ADDRESS, pods.map(|peer| peer.address.to_string()));
            matches.push(format!("{field} @peers-{id}"));
        }
        let blocks = range_set(&self.blocks(), |bits| Ipv4Addr::from_bits(bits).to_string());
        matches.extend(blocks.map(|blocks| format!("{field} {blocks}")));
        matches
    }

    /// The addresses of all ipBlocks. IPv6 blocks match nothing.
    fn blocks(&self) -> Vec<Range> {
        let range = |text: &String| {
            let net: Ipv4Net = text.parse().ok()?;
            Some((net.network().to_bits(), net.nth(net.size() - 1)?.to_bits()))
        };
        let mut ranges = Vec::new();
        for block in self.peers.iter().filter_map(|peer| peer.ip_block.as_ref()) {
            let Some(cidr) = range(&block.cidr) else { continue };
            let except = merge(block.except.iter().flatten().filter_map(range).collect());
            ranges.extend(subtract(cidr, &except));
        }
        merge(ranges)
    }

    fn port_ranges(&self, protocol: &str) -> Vec<Range> {
        let number = |port: i32| u16::try_from(port).ok().map(u32::from);
        let ports = self.ports.iter().filter(|port| protocol_of(port) == protocol);
        let ranges = ports.filter_map(|port| match &port.port {
            None => Some((0, u32::from(u16::MAX))),
            Some(IntOrString::Int(first)) => {
                Some((number(*first)?, number(port.end_port.unwrap_or(*first).max(*first))?))
            }
            Some(IntOrString::String(_)) => None,
        });
        merge(ranges.collect())
    }

    /// Match expressions for the rule's numeric ports, one per alternative. An empty string matches
    /// everything.
    fn numeric_port_matches(&self) -> Vec<String> {
        if self.ports.is_empty() {
            return vec![String::new()];
        }
        let matches = PROTOCOLS.into_iter().filter_map(|(protocol, number)| {
            let ports = range_set(&self.port_ranges(protocol), |port| port.to_string())?;
            Some(format!("meta l4proto {number} th dport {ports}"))
        });
        matches.collect()
    }

    fn names_port(&self, protocol: &str, name: &str) -> bool {
        self.ports.iter().any(|port| {
            protocol_of(port) == protocol
                && matches!(&port.port, Some(IntOrString::String(wanted)) if wanted == name)
        })
    }

    fn local_named_ports(&self, pods: &[(Ipv4Addr, &Pod)]) -> Vec<String> {
        let mut elements = Vec::new();
        for (ip, pod) in pods {
            let containers = (pod.spec.iter()).flat_map(|spec| {
                spec.containers.iter().chain(spec.init_containers.iter().flatten())
            });
            for declared in containers.flat_map(|container| container.ports.iter().flatten()) {
                let protocol = declared.protocol.as_deref().unwrap_or("TCP");
                if declared.name.as_deref().is_some_and(|name| self.names_port(protocol, name))
                    && let Ok(port) = u16::try_from(declared.container_port)
                {
                    elements.extend(destination(*ip, protocol, port));
                }
            }
        }
        elements
    }

    fn peer_named_ports(&self) -> Vec<String> {
        let peers = self.group.iter().flat_map(|(_, group)| &group.peers);
        let elements = peers.filter_map(|peer| {
            let (protocol, port) = peer.port.as_ref()?;
            destination(peer.address, protocol, *port)
        });
        elements.collect()
    }

    /// Accepts queries to the node's DNS server if the rule would allow them to kube-dns. They are
    /// matched as the pod addressed them, before any DNAT.
    fn dns_rules(&self, server: Ipv4Addr) -> Vec<String> {
        let is_peer = self.peers.is_empty()
            || self.group.is_some_and(|(_, group)| group.cluster_dns)
            || contains(&self.blocks(), server.to_bits());
        let allowed = DNS_PORT_NAMES.into_iter().filter(|(protocol, name)| {
            is_peer
                && (self.ports.is_empty()
                    || self.names_port(protocol, name)
                    || contains(&self.port_ranges(protocol), DNS_PORT))
        });
        let query = format!("ct original ip daddr {server} ct original proto-dst {DNS_PORT}");
        let numbers = allowed.filter_map(|(protocol, _)| protocol_number(protocol));
        numbers.map(|number| format!("meta l4proto {number} {query} accept")).collect()
    }
}

fn protocol_of(port: &NetworkPolicyPort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}

fn protocol_number(protocol: &str) -> Option<u8> {
    PROTOCOLS.into_iter().find(|(name, _)| *name == protocol).map(|(_, number)| number)
}

fn destination(address: Ipv4Addr, protocol: &str, port: u16) -> Option<String> {
    Some(format!("{address} . {} . {port}", protocol_number(protocol)?))
}

fn contains(ranges: &[Range], value: u32) -> bool {
    ranges.iter().any(|(first, last)| (*first..=*last).contains(&value))
}

/// Sorts ranges and merges adjacent or overlapping ones, because nft rejects overlaps.
fn merge(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.sort_unstable();
    let mut merged: Vec<Range> = Vec::new();
    for (first, last) in ranges {
        match merged.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => merged.push((first, last)),
        }
    }
    merged
}

/// Subtracts `except`, which must be sorted and merged, from a range.
fn subtract((mut first, last): Range, except: &[Range]) -> Vec<Range> {
    let mut rest = Vec::new();
    for &(from, to) in except {
        if to < first || from > last {
            continue;
        }
        if from > first {
            rest.push((first, from - 1));
        }
        if to >= last {
            return rest;
        }
        first = to + 1;
    }
    rest.push((first, last));
    rest
}

/// An anonymous set; `None` if it would be empty.
fn range_set(ranges: &[Range], show: impl Fn(u32) -> String) -> Option<String> {
    let element = |&(first, last): &Range| {
        if first == last { show(first) } else { format!("{}-{}", show(first), show(last)) }
    };
    let elements: Vec<String> = ranges.iter().map(element).collect();
    (!elements.is_empty()).then(|| format!("{{ {} }}", elements.join(", ")))
}

#[cfg(test)]
#[path = "ruleset_test.rs"]
mod tests;
