//! Content of the zone file: the part of Services and EndpointSlices that DNS needs. No I/O.
//!
//! During an upgrade the previous server briefly reads the new agent's file. If it cannot parse
//! that, it keeps the records that it has.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde::{Deserialize, Serialize};

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// Everything that the DNS server knows about the cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Records {
    /// By `name.namespace`. A headless Service without ready endpoints is left out.
    pub services: BTreeMap<String, Entry>,
    /// Pod CIDRs of all nodes.
    pub pod_cidrs: BTreeSet<String>,
}

/// One Service.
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
    /// The hostname, or the address with dashes; and the address.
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
        if let Some(name) = slice.metadata.labels.as_ref().and_then(|l| l.get(SERVICE_NAME_LABEL)) {
            let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
            by_service.entry((namespace, name)).or_default().push(slice);
        }
    }
    let mut records = Records { services: BTreeMap::new(), pod_cidrs };
    for service in services {
        let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        let name = service.metadata.name.as_deref().unwrap_or_default();
        let slices = by_service.get(&(namespace, name)).map_or(&[][..], Vec::as_slice);
        if let Some(entry) = entry(service, slices) {
            records.services.insert(format!("{name}.{namespace}"), entry);
        }
    }
    records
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
            let slices: Vec<Slice> = slices.iter().filter_map(|one| slice(one, unready)).collect();
            (!slices.is_empty()).then_some(Entry::Headless(slices))
        }
        ip => Some(Entry::ClusterIp(ip.parse().ok()?, ports.collect())),
    }
}

fn port(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<Port> {
    let protocol = protocol.unwrap_or("TCP").to_ascii_lowercase();
    Some((name.unwrap_or_default().to_owned(), protocol, u16::try_from(number).ok()?))
}

/// The ready IPv4 endpoints of a slice, or with `unready` all of them; none if it has none.
fn slice(source: &EndpointSlice, unready: bool) -> Option<Slice> {
    let mut endpoints = Vec::new();
    for endpoint in source.endpoints.iter().flatten() {
        if !unready && endpoint.conditions.as_ref().and_then(|c| c.ready) == Some(false) {
            continue;
        }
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
