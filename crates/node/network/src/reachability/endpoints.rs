//! Endpoint filter: gives the endpoints on unreachable nodes the conditions that the endpoints
//! controller would, so Service rules and DNS need no case of their own. No I/O.

use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use quorate_assignments::service_of;

use super::Nodes;

/// The namespace and name of a Service, and the name of one of its ports.
type Port<'a> = (Option<(&'a str, &'a str)>, &'a str);

/// The ports of a slice, and an unnamed one that stands for the Service as a whole.
fn ports(slice: &EndpointSlice) -> Vec<Port<'_>> {
    let names = slice.ports.iter().flatten().map(|port| port.name.as_deref().unwrap_or_default());
    names.chain([""]).map(|name| (service_of(slice), name)).collect()
}

fn is_serving(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().is_none_or(|all| all.serving.or(all.ready) != Some(false))
}

/// Whether the endpoint can take over the traffic of others. A terminating one may be long gone.
fn is_dependable(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.clone().unwrap_or_default();
    is_serving(endpoint) && conditions.ready != Some(false) && conditions.terminating != Some(true)
}

pub fn serving_nodes(slices: &[Arc<EndpointSlice>]) -> HashSet<&str> {
    let all = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    all.filter(|one| is_serving(one)).filter_map(|one| one.node_name.as_deref()).collect()
}

/// Marks the endpoints on `unreachable` nodes as not serving, unless one of their ports would be
/// left without a ready endpoint.
pub fn avoid(
    unreachable: &Nodes,
    services: &[Arc<Service>],
    slices: Vec<Arc<EndpointSlice>>,
) -> Vec<Arc<EndpointSlice>> {
    if unreachable.is_empty() {
        return slices;
    }
    let is_lost =
        |one: &Endpoint| one.node_name.as_ref().is_some_and(|node| unreachable.contains(node));
    let mut covered: HashSet<Port<'_>> = HashSet::new();
    for slice in slices.iter().filter(|slice| slice.address_type == "IPv4") {
        if slice.endpoints.iter().flatten().any(|one| is_dependable(one) && !is_lost(one)) {
            covered.extend(ports(slice));
        }
    }
    let always_ready: HashSet<(&str, &str)> = services
        .iter()
        .filter(|one| one.spec.as_ref().and_then(|s| s.publish_not_ready_addresses) == Some(true))
        .filter_map(|one| one.metadata.namespace.as_deref().zip(one.metadata.name.as_deref()))
        .collect();
    let mut marked = slices.clone();
    for (slice, copy) in slices.iter().zip(&mut marked) {
        let has_lost = slice.endpoints.iter().flatten().any(is_lost);
        if !has_lost || !ports(slice).iter().all(|port| covered.contains(port)) {
            continue;
        }
        let stays_ready = service_of(slice).is_some_and(|name| always_ready.contains(&name));
        let endpoints = Arc::make_mut(copy).endpoints.iter_mut().flatten();
        for endpoint in endpoints.filter(|one| is_lost(one)) {
            let conditions = endpoint.conditions.get_or_insert_default();
            conditions.serving = Some(false);
            if !stays_ready {
                conditions.ready = Some(false);
            }
        }
    }
    marked
}

#[cfg(test)]
#[path = "endpoints_test.rs"]
mod tests;
