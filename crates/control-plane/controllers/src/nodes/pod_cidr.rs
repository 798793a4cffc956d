//! Node CIDR allocator: assigns each node its own /24 of the cluster's pod CIDR (`spec.podCIDR`).

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Node;
use quorate_objects::kinds;
use quorate_objects::net::Ipv4Net;
use quorate_registry::{EventKind, EventType, ObjectEvent};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// Prefix length of a node's pod CIDR.
const NODE_PREFIX: u8 = 24;

/// Assigns `spec.podCIDR` to nodes.
///
/// Invariant: no two nodes have the same CIDR. A single worker assigns CIDRs from a cache that
/// reflects its earlier writes, and fencing stops a deposed leader.
pub struct NodeCidrAllocator {
    context: Arc<Context>,
    pods: Ipv4Net,
}

impl NodeCidrAllocator {
    /// `pods` is the cluster's pod CIDR, unless the cluster has stored a different one.
    #[must_use]
    pub fn new(context: Arc<Context>, pods: Ipv4Net) -> Self {
        Self { context, pods }
    }
}

/// Hollow nodes get no CIDR: their pods have no network, and thousands of such nodes would exhaust
/// the range.
fn is_hollow(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get("quorate.dev/hollow")).is_some_and(|value| value == "true")
}

/// The node's pod CIDR, if assigned.
fn part(node: &Node) -> Option<&str> {
    let cidr = node.spec.as_ref().and_then(|spec| spec.pod_cidr.as_deref());
    cidr.filter(|cidr| !cidr.is_empty())
}

fn waits(node: &Node) -> bool {
    part(node).is_none() && !is_hollow(node)
}

#[async_trait]
impl Controller for NodeCidrAllocator {
    fn name(&self) -> &'static str {
        "node-addresses"
    }

    /// Triggered by nodes that lack a CIDR, and by deleted nodes, which free theirs.
    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = event.object.as_ref().filter(|object| *object.kind == kinds::NODE)
        else {
            return Vec::new();
        };
        let gone = event.kind == EventKind::Deleted;
        if gone || object.typed::<Node>().is_ok_and(|node| waits(&node)) {
            return self.all_keys();
        }
        Vec::new()
    }

    /// One key for all nodes, because finding a free CIDR requires scanning all of them.
    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::NODE, "", "*")]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _key: &Key) -> Result<Requeue, ControllerError> {
        let pods = self.context.registry().pod_cidr(self.pods).await?;
        let nodes = self.context.list::<Node>(None);
        let mut taken: HashSet<String> =
            nodes.iter().filter_map(|node| part(node)).map(str::to_owned).collect();
        let mut parts = (0..).map_while(|index| pods.subnet(NODE_PREFIX, index));
        let waiting = nodes.iter().filter(|node| waits(node));
        let (mut failure, mut without) = (None, 0);
        for this in waiting {
            let free = parts.by_ref().map(|part| part.to_string()).find(|p| !taken.contains(p));
            let Some(free) = free else {
                let message = format!("pod CIDR {pods} has no free /{NODE_PREFIX} for this node");
                self.context.event(&**this, EventType::Warning, "CIDRNotAvailable", &message);
                without += 1;
                continue;
            };
            let mut node = Node::clone(this);
            let spec = node.spec.get_or_insert_default();
            spec.pod_cidr = Some(free.clone());
            spec.pod_cidrs = Some(vec![free.clone()]);
            taken.insert(free);
            // A conflict on one node must not block the others.
            if let Err(error) = self.context.update(&node).await {
                failure = Some(error);
            }
        }
        if let Some(error) = failure {
            return Err(error);
        }
        if without > 0 {
            tracing::warn!(nodes = without, %pods, "failed to allocate node CIDRs: range is full");
        }
        Ok(Requeue::Done)
    }
}
