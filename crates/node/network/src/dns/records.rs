//! Content of the zone file: the part of Services and EndpointSlices that DNS needs. No I/O.
//!
//! During an upgrade the previous server briefly reads the new agent's file. If it cannot parse
//! that, it keeps the records that it has.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use quorate_assignments::service_of;
use serde::{Deserialize, Serialize};

use super::swarm::{self, Tasks};

/// Service annotation: comma-separated aliases for the Service in its namespace.
const ALIASES_ANNOTATION: &str = "quorate.dev/dns-aliases";
/// Annotation for a Service that publishes unready addresses. If "true", they are published only
/// while the Service has no healthier endpoints.
const PREFER_READY_ANNOTATION: &str = "quorate.dev/dns-prefer-ready";
/// Limits on the aliases of one Service, because every node stores the aliases of all Services.
const MAX_ALIASES: usize = 64;
const MAX_ALIAS_BYTES: usize = 253;
/// Same label count as `HOST.SERVICE`. Every pod searches `svc.cluster.local`, so with more labels,
/// the alias `db.prod.svc.cluster` in a namespace `local` would hijack another namespace's Service.
const MAX_ALIAS_LABELS: usize = 2;

/// The Service of the DNS server in Kubernetes, whose name many configurations contain.
const SERVER_NAME: &str = "kube-dns";
const SERVER_NAMESPACE: &str = "kube-system";

/// Everything that the DNS server knows about the cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Records {
    /// Keyed by `name.namespace`. A headless Service without ready endpoints is left out.
    pub services: BTreeMap<String, Entry>,
    /// For each `alias.namespace`, the keys of the Services that have it.
    #[serde(default)]
    pub aliases: BTreeMap<String, Vec<String>>,
    /// The replicas of Compose services, with the keys of `services`.
    #[serde(default)]
    pub tasks: BTreeMap<String, Tasks>,
    /// Pod CIDRs of all nodes.
    pub pod_cidrs: BTreeSet<String>,
    /// The namespace of each pod of the node that resolves names without search domains.
    #[serde(default)]
    pub bare_name_clients: BTreeMap<Ipv4Addr, String>,
}

impl Records {
    /// Gives the node's DNS server its usual name, unless a Service or an alias has that name.
    pub fn name_server(&mut self, services: &[Arc<Service>], address: Ipv4Addr) {
        let key = format!("{SERVER_NAME}.{SERVER_NAMESPACE}");
        let taken = services.iter().any(|service| {
            service.metadata.name.as_deref() == Some(SERVER_NAME)
                && service.metadata.namespace.as_deref() == Some(SERVER_NAMESPACE)
        });
        if !taken && !self.aliases.contains_key(&key) {
            let ports = [("dns", "udp"), ("dns-tcp", "tcp")]
                .map(|(name, protocol)| (name.to_owned(), protocol.to_owned(), super::PORT));
            self.services.insert(key, Entry::ClusterIp(address, ports.into()));
        }
    }
}

/// The DNS data of one Service.
#[derive(Debug, Serialize, Deserialize)]
pub enum Entry {
    ClusterIp(Ipv4Addr, Vec<Port>),
    Headless(Vec<Slice>),
    ExternalName(String, Vec<Port>),
}

/// Name, protocol in lower case, and number.
pub type Port = (String, String, u16);

/// Endpoints that have the same ports.
#[derive(Debug, Serialize, Deserialize)]
pub struct Slice {
    pub ports: Vec<Port>,
    /// Pairs of host label (the hostname, or else the IP with dashes) and IP.
    pub endpoints: Vec<(String, Ipv4Addr)>,
}

/// Builds the records in one pass over the slices and one over the Services.
#[must_use]
pub fn build(
    services: &[Arc<Service>],
    slices: &[Arc<EndpointSlice>],
    pod_cidrs: BTreeSet<String>,
) -> Records {
    let mut by_service: HashMap<(&str, &str), Vec<&EndpointSlice>> = HashMap::new();
    for slice in slices {
        if let Some(service) = service_of(slice) {
            by_service.entry(service).or_default().push(slice);
        }
    }
    let mut records = Records { pod_cidrs, ..Records::default() };
    for service in services {
        let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        let name = service.metadata.name.as_deref().unwrap_or_default();
        let slices = by_service.get(&(namespace, name)).map_or(&[][..], Vec::as_slice);
        if let Some(entry) = entry(service, slices) {
            let key = format!("{name}.{namespace}");
            for alias in aliases(service) {
                records
                    .aliases
                    .entry(format!("{alias}.{namespace}"))
                    .or_default()
                    .push(key.clone());
            }
            if let Some(project) = swarm::project_of(service).cloned() {
                let endpoints = published(service, slices, true).into_iter();
                let addresses = endpoints.flat_map(|one| one.endpoints).map(|(_, ip)| ip).collect();
                records.tasks.insert(key.clone(), Tasks { project, addresses });
            }
            records.services.insert(key, entry);
        }
    }
    // An alias never shadows a Service's name, even while that Service has no endpoints.
    if !records.aliases.is_empty() {
        for meta in services.iter().map(|service| &service.metadata) {
            let (Some(name), Some(namespace)) = (&meta.name, &meta.namespace) else { continue };
            records.aliases.remove(&format!("{name}.{namespace}"));
        }
    }
    records
}

pub(super) fn names_endpoints(service: &Service) -> bool {
    let cluster_ip = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
    cluster_ip == Some("None") || swarm::project_of(service).is_some()
}

pub(super) fn annotation<'a>(service: &'a Service, key: &str) -> Option<&'a str> {
    service.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

pub(super) fn aliases(service: &Service) -> impl Iterator<Item = String> {
    let listed = annotation(service, ALIASES_ANNOTATION).unwrap_or_default().split(',');
    let usable = |alias: &&str| {
        (1..=MAX_ALIAS_BYTES).contains(&alias.len()) && alias.split('.').count() <= MAX_ALIAS_LABELS
    };
    listed.map(str::trim).filter(usable).take(MAX_ALIASES).map(str::to_ascii_lowercase)
}

/// An endpoint's suitability for new connections, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Serving,
    Starting,
    Terminating,
}

fn fitness(endpoint: &Endpoint) -> Fitness {
    match &endpoint.conditions {
        Some(conditions) if conditions.terminating == Some(true) => Fitness::Terminating,
        Some(conditions) if conditions.serving == Some(false) => Fitness::Starting,
        _ => Fitness::Serving,
    }
}

/// Returns an endpoint filter. It accepts all endpoints, or only the healthiest if the Service has
/// the `dns-prefer-ready` annotation.
pub fn fittest(service: &Service, slices: &[&EndpointSlice]) -> impl Fn(&Endpoint) -> bool + use<> {
    let mut best = None;
    if annotation(service, PREFER_READY_ANNOTATION) == Some("true") {
        best = slices.iter().flat_map(|one| one.endpoints.iter().flatten()).map(fitness).min();
    }
    move |endpoint| best.is_none_or(|best| fitness(endpoint) == best)
}

/// The endpoints of a headless Service that have records.
fn published(service: &Service, slices: &[&EndpointSlice], unready: bool) -> Vec<Slice> {
    let is_fittest = fittest(service, slices);
    let wanted = |endpoint: &Endpoint| {
        let ready = endpoint.conditions.as_ref().and_then(|c| c.ready) != Some(false);
        (ready || unready) && is_fittest(endpoint)
    };
    slices.iter().filter_map(|one| slice(one, wanted)).collect()
}

fn entry(service: &Service, slices: &[&EndpointSlice]) -> Option<Entry> {
    let spec = service.spec.as_ref()?;
    let ports = spec.ports.iter().flatten();
    let ports = ports.filter_map(|p| port(p.name.as_deref(), p.protocol.as_deref(), p.port));
    if spec.type_.as_deref() == Some("ExternalName") {
        return Some(Entry::ExternalName(spec.external_name.clone()?, ports.collect()));
    }
    match spec.cluster_ip.as_deref()? {
        "None" => {
            let unready = spec.publish_not_ready_addresses == Some(true);
            let slices = published(service, slices, unready);
            (!slices.is_empty()).then_some(Entry::Headless(slices))
        }
        ip => Some(Entry::ClusterIp(ip.parse().ok()?, ports.collect())),
    }
}

fn port(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<Port> {
    let protocol = protocol.unwrap_or("TCP").to_ascii_lowercase();
    Some((name.unwrap_or_default().to_owned(), protocol, u16::try_from(number).ok()?))
}

/// The `wanted` IPv4 endpoints of a slice, or `None` if there are none.
fn slice(source: &EndpointSlice, wanted: impl Fn(&Endpoint) -> bool) -> Option<Slice> {
    let mut endpoints = Vec::new();
    for endpoint in source.endpoints.iter().flatten().filter(|endpoint| wanted(endpoint)) {
        let hostname = endpoint.hostname.as_deref().filter(|name| !name.is_empty());
        for ip in endpoint.addresses.iter().filter_map(|text| text.parse::<Ipv4Addr>().ok()) {
            let dashed = || ip.to_string().replace('.', "-");
            endpoints.push((hostname.map_or_else(dashed, str::to_ascii_lowercase), ip));
        }
    }
    let ports = source.ports.iter().flatten();
    let ports = ports.filter_map(|p| port(p.name.as_deref(), p.protocol.as_deref(), p.port?));
    (!endpoints.is_empty()).then(|| Slice { ports: ports.collect(), endpoints })
}
