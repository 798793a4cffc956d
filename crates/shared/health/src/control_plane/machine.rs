//! Which node shares its machine with a master.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use quorate_objects::node;

use crate::model::{MasterObservation, Observations};

/// Whether the node's machine runs the master with this name and client URL. On loopback addresses
/// every process stands for a machine of its own.
#[must_use]
pub fn hosts(node: &Node, master: &str, url: &str) -> bool {
    let address = node::address(node, "InternalIP").and_then(|text| text.parse::<IpAddr>().ok());
    let has_its_name = node.metadata.name.as_deref() == Some(master);
    address.is_none_or(|ip| !ip.is_loopback())
        && (has_its_name || node::is_on_master(node, &[url.to_owned()]))
}

pub(super) fn node_of<'a>(seen: &'a Observations, master: &MasterObservation) -> Option<&'a Node> {
    let mut nodes = seen.nodes.known()?.iter().map(|one| &**one);
    nodes.find(|node| hosts(node, &master.name, &master.url))
}
