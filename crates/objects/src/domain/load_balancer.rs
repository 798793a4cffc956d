//! Floating addresses of load balancers: how the leader records them in a Service's status, for
//! agents to read.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The condition of every Service that has a floating address. While it is true, its message is the
/// name of the node that announces the address.
pub const ANNOUNCED: &str = "quorate.dev/Announced";

/// Networks without addresses that a machine could have on a LAN.
pub const SPECIAL_NETWORKS: [(Ipv4Addr, u8); 4] = [
    (Ipv4Addr::UNSPECIFIED, 8),
    (Ipv4Addr::LOCALHOST, 8),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
    (Ipv4Addr::new(224, 0, 0, 0), 3),
];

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

/// Whether a node's agent can announce addresses, which it reports by setting `kubeProxyVersion`.
/// Every registration replaces that field, whereas a label or a condition would outlive a rollback.
#[must_use]
pub fn can_announce(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| !info.kube_proxy_version.is_empty())
}
