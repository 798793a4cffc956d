//! External addresses of Services: how the leader records floating addresses in the status, for agents
//! to read, and the restrictions that both apply.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::names;

/// The condition of every Service that has a floating address. While it is true, its message is the
/// name of the node that announces the address.
pub const ANNOUNCED: &str = "quorate.dev/Announced";

/// The condition of a Service whose floating address must be claimed at a hosting provider.
pub const ADDRESS_COMMAND: &str = "quorate.dev/AddressCommand";

/// Networks without addresses that a machine could have on a LAN.
pub const SPECIAL_NETWORKS: [(Ipv4Addr, u8); 4] = [
    (Ipv4Addr::UNSPECIFIED, 8),
    (Ipv4Addr::LOCALHOST, 8),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
    (Ipv4Addr::new(224, 0, 0, 0), 3),
];

/// The default ports of masters and of the overlay, which no Service gets on a machine's address.
pub const RESERVED_PORTS: [(u16, &str); 3] = [(7001, "TCP"), (7101, "TCP"), (7201, "UDP")];

/// The label of the nodes that serve no load balancer.
pub const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The predecessor of `spec.loadBalancerSourceRanges`, which overrides it.
pub const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// Labels that make kube-proxy ignore a Service, whatever their value.
const UNPROXIED_LABELS: [&str; 2] =
    ["service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless"];

/// Whether the agents serve the Service's addresses, rather than leaving them to another proxy.
#[must_use]
pub fn is_proxied(service: &Service) -> bool {
    let labels = service.metadata.labels.as_ref();
    labels.is_none_or(|labels| !UNPROXIED_LABELS.iter().any(|key| labels.contains_key(*key)))
}

/// The CIDRs of the clients that a load balancer admits; empty if it admits all.
#[must_use]
pub fn source_ranges(service: &Service) -> Vec<&str> {
    let listed = service.spec.iter().flat_map(|spec| &spec.load_balancer_source_ranges).flatten();
    let mut ranges: Vec<&str> = listed.map(|range| range.trim()).collect();
    let annotated = service.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE_RANGES));
    if let Some(text) = annotated.filter(|text| ranges.is_empty() && !text.trim().is_empty()) {
        ranges.extend(text.split(',').map(str::trim));
    }
    ranges
}

/// A Service's condition by its type.
#[must_use]
pub fn condition<'a>(service: &'a Service, kind: &str) -> Option<&'a Condition> {
    let conditions = service.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// The address that a Service has from the pool.
#[must_use]
pub fn floating_address(service: &Service) -> Option<Ipv4Addr> {
    condition(service, ANNOUNCED)?;
    let ingress = service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?;
    ingress.first()?.ip.as_deref()?.parse().ok()
}

/// The node that announces a Service's floating address.
#[must_use]
pub fn announcer(service: &Service) -> Option<&str> {
    let announced = condition(service, ANNOUNCED).filter(|condition| condition.status == "True");
    announced.map(|condition| condition.message.as_str())
}

/// A command, installed on the nodes, that claims a floating address at a hosting provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressCommand {
    name: String,
    cluster: String,
}

impl AddressCommand {
    /// `None` unless both are DNS labels, so the name is never a path.
    #[must_use]
    pub fn new(name: &str, cluster: &str) -> Option<Self> {
        let is_valid = names::dns1123_label(name).is_ok() && names::dns1123_label(cluster).is_ok();
        is_valid.then(|| Self { name: name.to_owned(), cluster: cluster.to_owned() })
    }

    /// The command in a Service's status.
    #[must_use]
    pub fn of(service: &Service) -> Option<Self> {
        let message = &condition(service, ADDRESS_COMMAND)?.message;
        let field = |key: &str| message.split(' ').find_map(|word| word.strip_prefix(key));
        Self::new(field("command=")?, field("clusterID=")?)
    }

    /// The condition's message. The node runs the command again whenever it changes, and so when
    /// another node returns, whose late call may have won.
    #[must_use]
    pub fn message(&self, node: &str, ready_nodes: usize) -> String {
        let Self { name, cluster } = self;
        format!("command={name} clusterID={cluster} node={node} readyNodes={ready_nodes}")
    }

    /// Its file name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The ID of the only cluster that may run it. A rebuilt or copied cluster has another.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }
}
