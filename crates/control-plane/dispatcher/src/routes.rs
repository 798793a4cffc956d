//! Route table of the pod network: each node's pod CIDR and address, as sent to all other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Node;
use prost::Message as _;
use quorate_objects::{node, pod_network};
use quorate_proto::v1;
use quorate_registry::Object;

/// The encoded routes to all nodes that have a pod CIDR, by node name.
#[derive(Debug, Default)]
pub(crate) struct Routes(BTreeMap<String, Bytes>);

impl Routes {
    pub fn of<'a>(nodes: impl Iterator<Item = &'a Arc<Object>>) -> Self {
        let mut routes = Self::default();
        for node in nodes {
            routes.note(node, false);
        }
        routes
    }

    /// Updates a node's route, or removes it if the node was deleted (`gone`). Returns whether the
    /// route changed.
    pub fn note(&mut self, object: &Object, gone: bool) -> bool {
        let route = if gone { None } else { route(object).map(encode) };
        match route {
            Some(route) if self.0.get(object.name()) == Some(&route) => false,
            Some(route) => {
                self.0.insert(object.name().to_owned(), route);
                true
            }
            None => self.0.remove(object.name()).is_some(),
        }
    }

    /// The routes to all other nodes.
    pub fn except(&self, node: &str) -> Vec<Bytes> {
        self.0
            .iter()
            .filter(|(name, _)| name.as_str() != node)
            .map(|(_, route)| route.clone())
            .collect()
    }

    /// The route to a node. An empty pod CIDR means that the node has no route.
    pub fn to(&self, node: &str) -> Bytes {
        let none = || encode(v1::NodeRoute { node: node.to_owned(), ..Default::default() });
        self.0.get(node).cloned().unwrap_or_else(none)
    }
}

fn encode(route: v1::NodeRoute) -> Bytes {
    route.encode_to_vec().into()
}

fn route(object: &Object) -> Option<v1::NodeRoute> {
    let node = object.typed::<Node>();
    let node = node.inspect_err(|error| {
        tracing::error!(node = object.name(), %error, "failed to decode node");
    });
    let node = node.ok()?;
    let pod_cidr = node.spec.as_ref()?.pod_cidr.clone().filter(|range| !range.is_empty())?;
    let address = node::address(&node, "InternalIP")?.to_owned();
    let annotations = node.metadata.annotations.as_ref();
    let public_key = annotations.and_then(|all| all.get(pod_network::PUBLIC_KEY));
    let check = node::condition(&node, pod_network::HEALTHY);
    Some(v1::NodeRoute {
        node: object.name().to_owned(),
        address,
        pod_cidr,
        public_key: public_key.cloned().unwrap_or_default(),
        answers_checks: node::is_ready(&node) && check.is_some_and(|one| one.status != "Unknown"),
    })
}
