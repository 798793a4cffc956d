//! Service table: computes the addresses that this node serves, and their endpoints, from Services
//! and EndpointSlices. No I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use quorate_assignments::service_of;
use quorate_objects::api_address;
use quorate_objects::load_balancer::{self, RESERVED_PORTS, floating_address, is_proxied};
use quorate_objects::net::Ipv4Net;

use crate::dns::fittest;

/// Service annotation. If "true", the ClusterIP also forwards unlisted ports to the endpoints.
const ALL_PORTS_ANNOTATION: &str = "quorate.dev/all-ports";
/// The Service whose endpoints are the masters.
pub(super) const API_SERVICE: &str = "default/kubernetes";
/// The Service of the API address, whose only endpoint is the master that holds it.
const API_ADDRESS_SERVICE: &str = "kube-system/quorate-api";
/// Kubernetes' default and maximum for `sessionAffinityConfig.clientIP.timeoutSeconds`.
const AFFINITY_SECONDS: i32 = 10_800;
const MAX_AFFINITY_SECONDS: i32 = 86_400;
/// Cost limit of one Service, in set elements. nftables loads about 100,000 per second.
const MAX_SERVICE_COST: usize = 400_000;
/// Cost limit of all Services in one namespace.
const MAX_NAMESPACE_COST: usize = 1_000_000;
/// Cost of a chain, in set elements. Each frontend has one chain, plus one per endpoint with
/// session affinity.
const CHAIN_COST: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
    /// Matches every protocol and port of an address. Its key and backends use port 0.
    Any,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Any => "any",
        })
    }
}

/// The kind of Service address that a frontend serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    ClusterIp,
    NodePort,
    /// A load balancer's address from the pool.
    Floating,
    /// A load balancer on the node's own address.
    OnNode,
    /// An entry of `externalIPs`, or any other load balancer's address.
    External,
}

pub type Key = (SocketAddrV4, Protocol);

/// The wildcard key for an address, which matches ports that have no key of their own.
#[must_use]
pub fn any_port(ip: Ipv4Addr) -> Key {
    (SocketAddrV4::new(ip, 0), Protocol::Any)
}

/// The endpoints and routing options of one Service address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frontend {
    /// "namespace/name" of the Service, for messages.
    pub service: String,
    pub exposure: Exposure,
    pub backends: BTreeSet<SocketAddrV4>,
    /// Former endpoints whose TCP connections are reset, instead of being left to finish.
    pub lost: BTreeSet<SocketAddrV4>,
    /// With `externalTrafficPolicy: Local`: the endpoints for clients that are not on this node.
    pub local_backends: Option<BTreeSet<SocketAddrV4>>,
    /// `loadBalancerSourceRanges`, without overlaps; `None` allows every client.
    pub source_ranges: Option<Vec<Ipv4Net>>,
    /// Session affinity timeout.
    pub affinity_seconds: Option<u32>,
}

/// All addresses that the node serves.
pub type Table = BTreeMap<Key, Frontend>;

#[derive(Clone, Copy, Debug)]
pub struct LocalNode<'a> {
    pub name: &'a str,
    pub address: IpAddr,
}

/// The addresses that the node serves, and the reasons why others are excluded.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub table: Table,
    pub problems: Vec<Problem>,
    /// The addresses of all nodes.
    pub nodes: BTreeSet<Ipv4Addr>,
}

/// Why a Service, or one of its addresses, is not served.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// "namespace/name" of the Service.
    pub service: String,
    pub message: String,
}

impl Problem {
    pub(super) fn of_service(service: &str, reason: &str) -> Self {
        let message = format!("Service {service} is not served: {reason}");
        Self { service: service.to_owned(), message }
    }

    pub(super) fn of_address((address, protocol): Key, frontend: &Frontend, reason: &str) -> Self {
        let service = frontend.service.clone();
        let message = format!("{address}/{protocol} of Service {service} is not served: {reason}");
        Self { service, message }
    }
}

impl Plan {
    /// Removes the frontends that would capture the cluster's own traffic, which would also make
    /// their Services impossible to delete. `masters` are API addresses that the agent knows in
    /// addition to the `kubernetes` Service's endpoints.
    pub fn exempt_cluster_ports(&mut self, nodes: &BTreeSet<Ipv4Addr>, masters: &[SocketAddrV4]) {
        let api = self.table.values().filter(|frontend| frontend.service == API_SERVICE);
        let masters: BTreeSet<_> =
            api.flat_map(|api| &api.backends).chain(masters).copied().collect();
        let hosts: BTreeSet<_> = masters.iter().map(SocketAddrV4::ip).chain(nodes).collect();
        self.table.retain(|(address, protocol), frontend| {
            let name = if *protocol == Protocol::Udp { "UDP" } else { "TCP" };
            let is_own = frontend.exposure != Exposure::ClusterIp
                && ((hosts.contains(address.ip())
                    && RESERVED_PORTS.contains(&(address.port(), name)))
                    || (*protocol == Protocol::Tcp && masters.contains(address)));
            if is_own {
                let reason = "the cluster itself uses that port";
                self.problems.push(Problem::of_address((*address, *protocol), frontend, reason));
            }
            !is_own
        });
        self.nodes.clone_from(nodes);
        self.protect_node_ports();
    }

    /// Removes external IPs that would take the port of a NodePort or load balancer on another
    /// node.
    fn protect_node_ports(&mut self) {
        let on_nodes = (self.table.iter())
            .filter(|(_, one)| matches!(one.exposure, Exposure::NodePort | Exposure::OnNode));
        let owners: BTreeMap<_, _> =
            on_nodes.map(|(key, one)| ((key.0.port(), key.1), one.service.clone())).collect();
        self.table.retain(|key, frontend| {
            let is_taken = frontend.exposure == Exposure::External
                && self.nodes.contains(key.0.ip())
                && owners
                    .get(&(key.0.port(), key.1))
                    .is_some_and(|owner| *owner != frontend.service);
            if is_taken {
                let reason = "another Service has that port on all nodes";
                self.problems.push(Problem::of_address(*key, frontend, reason));
            }
            !is_taken
        });
    }

    /// Removes the frontends on the nodes' WireGuard UDP port, which is reserved only while
    /// encryption is enabled.
    pub fn exempt_tunnel_port(&mut self, port: u16) {
        for node in &self.nodes {
            let key = (SocketAddrV4::new(*node, port), Protocol::Udp);
            let reason = "the encrypted overlay uses that port";
            let removed = self.table.remove(&key);
            self.problems.extend(removed.map(|one| Problem::of_address(key, &one, reason)));
        }
    }

    /// The ClusterIP of the `kubernetes` Service, and its endpoints.
    #[must_use]
    pub fn api(&self) -> Option<(SocketAddrV4, &BTreeSet<SocketAddrV4>)> {
        let is_api =
            |one: &Frontend| one.exposure == Exposure::ClusterIp && one.service == API_SERVICE;
        let (key, frontend) = self.table.iter().find(|(_, frontend)| is_api(frontend))?;
        Some((key.0, &frontend.backends))
    }
}

/// Builds the table. Where Services claim the same address, the first in the order of
/// [`Exposure`] wins. The API address is reserved for its own Service.
#[must_use]
pub fn build(
    services: &[Arc<Service>],
    slices: &[Arc<EndpointSlice>],
    node: LocalNode<'_>,
) -> Plan {
    let mut by_service: HashMap<Identity<'_>, Vec<&EndpointSlice>> = HashMap::new();
    for slice in slices {
        if let Some(service) = service_of(slice) {
            by_service.entry(service).or_default().push(slice);
        }
    }
    let reserved = services.iter().find_map(|service| api_address::published(service));
    let (mut table, mut problems) = (Table::new(), Vec::new());
    let slices_of = |service| by_service.get(&identity(service)).map_or(&[][..], Vec::as_slice);
    let services = services.iter().filter(|service| is_proxied(service));
    let costs = services.clone().map(|one| (identity(one), cost(one, slices_of(one), node)));
    let excess = over_budget(costs.collect());
    for service in services {
        let (namespace, name) = identity(service);
        let full_name = format!("{namespace}/{name}");
        if let Some(reason) = excess.get(&(namespace, name)) {
            problems.push(Problem::of_service(&full_name, reason));
            continue;
        }
        for (key, frontend) in frontends(service, &full_name, slices_of(service), node) {
            if reserved == Some(*key.0.ip()) && !api_address::is_service(service) {
                continue;
            }
            if table.get(&key).is_none_or(|other| frontend.exposure < other.exposure) {
                table.insert(key, frontend);
            }
        }
    }
    Plan { table, problems, nodes: BTreeSet::new() }
}

/// A Service's namespace and name.
type Identity<'a> = (&'a str, &'a str);

fn identity(service: &Service) -> Identity<'_> {
    let [namespace, name] = [&service.metadata.namespace, &service.metadata.name];
    (namespace.as_deref().unwrap_or_default(), name.as_deref().unwrap_or_default())
}

/// The Services that exceed a cost limit, with the reason. A namespace over its limit loses its
/// most expensive Services first.
fn over_budget(mut costs: Vec<(Identity<'_>, usize)>) -> HashMap<Identity<'_>, &'static str> {
    costs.sort_unstable_by_key(|(identity, cost)| (*cost, *identity));
    let mut spent: HashMap<&str, usize> = HashMap::new();
    let excess = costs.into_iter().filter_map(|(identity, cost)| {
        let total = spent.entry(identity.0).or_default();
        *total = total.saturating_add(cost);
        let reason = if cost > MAX_SERVICE_COST {
            "it has too many combinations of ports, addresses, endpoints and source ranges; split it"
        } else if *total > MAX_NAMESPACE_COST {
            "the Services of its namespace need too many rules; move some to another namespace"
        } else {
            return None;
        };
        Some((identity, reason))
    });
    excess.collect()
}

/// An upper estimate of the cost of the Service's rules, computed without building them.
fn cost(service: &Service, slices: &[&EndpointSlice], node: LocalNode<'_>) -> usize {
    let Some(spec) = &service.spec else { return 0 };
    let has_cluster_ip = spec.cluster_ip.as_ref().is_some_and(|ip| ip.parse::<Ipv4Addr>().is_ok());
    let addresses = usize::from(has_cluster_ip)
        + usize::from(spec.ports.iter().flatten().any(|port| port.node_port.is_some()))
        + spec.external_ips.as_ref().map_or(0, Vec::len)
        + load_balancer_ips(service, node).len();
    let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    let endpoints: usize = endpoints.map(|endpoint| endpoint.addresses.len()).sum();
    let per_endpoint = if affinity_seconds(spec).is_some() { CHAIN_COST } else { 1 };
    let each = CHAIN_COST + endpoints * per_endpoint + load_balancer::source_ranges(service).len();
    each.saturating_mul(addresses).saturating_mul(spec.ports.as_ref().map_or(0, Vec::len))
}

/// The Service's source ranges, without overlaps, which nft rejects in a set. An invalid range
/// matches no client.
fn source_ranges(service: &Service) -> Option<Vec<Ipv4Net>> {
    let listed = load_balancer::source_ranges(service);
    let mut ranges: Vec<Ipv4Net> = listed.iter().filter_map(|range| range.parse().ok()).collect();
    ranges.sort_unstable_by_key(|range| (range.network(), range.prefix()));
    ranges.dedup_by(|next, kept| kept.overlaps(next));
    (!listed.is_empty()).then_some(ranges)
}

fn frontends(
    service: &Service,
    name: &str,
    slices: &[&EndpointSlice],
    node: LocalNode<'_>,
) -> Vec<(Key, Frontend)> {
    let mut all = Vec::new();
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"));
    let Some(spec) = spec else { return all };
    let is_local = |policy: &Option<String>| policy.as_deref() == Some("Local");
    let wanted = fittest(service, slices);
    let backends = |port: Option<&ServicePort>, node: Option<&str>| {
        let on_node = |endpoint: &Endpoint| node.is_none() || endpoint.node_name.as_deref() == node;
        backends(slices, port, |endpoint| wanted(endpoint) && on_node(endpoint))
    };
    let base = |backends| Frontend {
        service: name.to_owned(),
        exposure: Exposure::ClusterIp,
        backends,
        lost: BTreeSet::new(),
        local_backends: None,
        source_ranges: None,
        affinity_seconds: affinity_seconds(spec),
    };
    let cluster_ip: Option<Ipv4Addr> = spec.cluster_ip.as_deref().and_then(|ip| ip.parse().ok());
    let only_on = is_local(&spec.internal_traffic_policy).then_some(node.name);
    let annotations = service.metadata.annotations.as_ref();
    let all_ports = annotations.and_then(|all| all.get(ALL_PORTS_ANNOTATION));
    if let Some(ip) = cluster_ip.filter(|_| all_ports.is_some_and(|value| value == "true")) {
        all.push((any_port(ip), base(backends(None, only_on))));
    }
    let external = spec.external_ips.iter().flatten().filter_map(|ip| external_ip(ip, node));
    let (external, balanced) = (external.collect::<Vec<_>>(), load_balancer_ips(service, node));
    let ranges = source_ranges(service).filter(|_| !balanced.is_empty());
    for port in spec.ports.iter().flatten() {
        let protocol = match port.protocol.as_deref().unwrap_or("TCP") {
            "TCP" => Protocol::Tcp,
            "UDP" => Protocol::Udp,
            _ => continue,
        };
        let mut add = |ip: Ipv4Addr, number: i32, frontend: &Frontend| {
            if let Some(number) = u16::try_from(number).ok().filter(|number| *number != 0) {
                all.push(((SocketAddrV4::new(ip, number), protocol), frontend.clone()));
            }
        };
        if let Some(ip) = cluster_ip {
            add(ip, port.port, &base(backends(Some(port), only_on)));
        }
        if port.node_port.is_none() && external.is_empty() && balanced.is_empty() {
            continue;
        }
        let local = || backends(Some(port), Some(node.name));
        let mut frontend = base(backends(Some(port), None));
        frontend.local_backends = is_local(&spec.external_traffic_policy).then(local);
        frontend.exposure = Exposure::NodePort;
        if let (IpAddr::V4(own), Some(number)) = (node.address, port.node_port) {
            add(own, number, &frontend);
        }
        frontend.exposure = Exposure::External;
        for ip in &external {
            add(*ip, port.port, &frontend);
        }
        frontend.source_ranges.clone_from(&ranges);
        for ip in &balanced {
            frontend.exposure = match floating_address(service) {
                Some(_) => Exposure::Floating,
                None if *ip == node.address => Exposure::OnNode,
                None => Exposure::External,
            };
            add(*ip, port.port, &frontend);
        }
    }
    all
}

/// Parses an external IP. Rejects loopback, unspecified, link-local and multicast addresses, except
/// the node's own.
fn external_ip(text: &str, node: LocalNode<'_>) -> Option<Ipv4Addr> {
    let ip: Ipv4Addr = text.parse().ok()?;
    let special =
        ip.is_loopback() || ip.is_unspecified() || ip.is_link_local() || ip.is_multicast();
    (!special || ip == node.address).then_some(ip)
}

/// The load balancer IPs that this node serves. `ipMode: Proxy` marks the address of a machine that
/// receives the traffic itself. The built-in load balancer lists the nodes that way, and each node
/// serves only its own address.
fn load_balancer_ips(service: &Service, node: LocalNode<'_>) -> Vec<Ipv4Addr> {
    if service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) != Some("LoadBalancer") {
        return Vec::new();
    }
    let ingress = service.status.iter().filter_map(|s| s.load_balancer.as_ref()?.ingress.as_ref());
    let served = ingress.flatten().filter_map(|entry| {
        let ip = external_ip(entry.ip.as_deref()?, node)?;
        (entry.ip_mode.as_deref() != Some("Proxy") || ip == node.address).then_some(ip)
    });
    served.collect()
}

fn affinity_seconds(spec: &ServiceSpec) -> Option<u32> {
    let config = spec.session_affinity_config.as_ref();
    let seconds = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    let seconds = seconds.unwrap_or(AFFINITY_SECONDS).clamp(1, MAX_AFFINITY_SECONDS);
    (spec.session_affinity.as_deref() == Some("ClientIP")).then_some(seconds.unsigned_abs())
}

/// The `wanted` ready endpoints of `port`, or of all ports if it is `None`. If none is ready, falls
/// back to terminating endpoints that are still serving.
fn backends(
    slices: &[&EndpointSlice],
    port: Option<&ServicePort>,
    wanted: impl Fn(&Endpoint) -> bool,
) -> BTreeSet<SocketAddrV4> {
    let (mut ready, mut terminating) = (BTreeSet::new(), BTreeSet::new());
    for slice in slices {
        let Some(number) = port.map_or(Some(0), |port| target_port(slice, port)) else { continue };
        for endpoint in slice.endpoints.iter().flatten().filter(|endpoint| wanted(endpoint)) {
            let conditions = endpoint.conditions.clone().unwrap_or_default();
            let set = if conditions.ready.unwrap_or(true) {
                &mut ready
            } else if conditions.serving == Some(true) && conditions.terminating == Some(true) {
                &mut terminating
            } else {
                continue;
            };
            let ips = endpoint.addresses.iter().filter_map(|ip| ip.parse().ok());
            set.extend(ips.map(|ip| SocketAddrV4::new(ip, number)));
        }
    }
    if ready.is_empty() { terminating } else { ready }
}

fn target_port(slice: &EndpointSlice, wanted: &ServicePort) -> Option<u16> {
    let port = slice.ports.iter().flatten().find(|port| {
        port.name.as_deref().unwrap_or_default() == wanted.name.as_deref().unwrap_or_default()
            && port.protocol.as_deref().unwrap_or("TCP")
                == wanted.protocol.as_deref().unwrap_or("TCP")
    })?;
    u16::try_from(port.port?).ok().filter(|number| *number != 0)
}

/// Restricts the `kubernetes` Service to the masters that the agent is connected to, if there are any:
/// its endpoints list all members, whether they run or not.
pub fn prefer_connected_masters(table: &mut Table, connected: &BTreeSet<SocketAddrV4>) {
    for frontend in table.values_mut().filter(|frontend| frontend.service == API_SERVICE) {
        if !frontend.backends.is_disjoint(connected) {
            frontend.backends.retain(|backend| connected.contains(backend));
        }
    }
}

/// Takes the `lost` masters out of the `kubernetes` Service, with their connections, unless it has no
/// other endpoint. Connections through the API address thus end once the address has moved.
pub fn abandon_masters(table: &mut Table, lost: &BTreeSet<SocketAddrV4>) {
    for frontend in table.values_mut() {
        let leads_to_masters = matches!(
            (frontend.service.as_str(), frontend.exposure),
            (API_SERVICE, Exposure::ClusterIp) | (API_ADDRESS_SERVICE, Exposure::Floating)
        );
        if leads_to_masters && !frontend.backends.is_subset(lost) {
            frontend.backends.retain(|backend| !lost.contains(backend));
            frontend.lost.clone_from(lost);
        }
    }
}

/// Takes the `outranked` masters out of the `kubernetes` Service, unless it has no other endpoint.
pub fn spare_masters(table: &mut Table, outranked: &BTreeSet<SocketAddrV4>) {
    for frontend in table.values_mut() {
        if frontend.service == API_SERVICE && !frontend.backends.is_subset(outranked) {
            frontend.backends.retain(|backend| !outranked.contains(backend));
        }
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
