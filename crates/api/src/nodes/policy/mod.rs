//! NetworkPolicy distribution: each node receives the policies that select its pods, and the
//! addresses that their rules resolve to. Agents never see the pods of other nodes.

mod peers;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};
use quorate_objects::{Selector, kinds};
use quorate_proto::v1;
use quorate_registry::{Cache, Object, ObjectKey, View};

pub(crate) use self::peers::PeerIndex;
use self::peers::{Group, GroupSpec, Peer, Snapshot};
use crate::grpc::convert;

/// The policies that select at least one pod on a node.
pub(super) fn selecting(view: &View, node: &str) -> Vec<Arc<Object>> {
    let mut namespaces: BTreeMap<&str, Vec<&Arc<Object>>> = BTreeMap::new();
    for pod in view.pods_on(node) {
        namespaces.entry(pod.namespace()).or_default().push(pod);
    }
    let mut policies = Vec::new();
    for (namespace, pods) in namespaces {
        for policy in view.iter(&kinds::NETWORK_POLICY, Some(namespace)) {
            let selector = spec(policy).pod_selector.unwrap_or_default();
            let selector = Selector::from_label_selector(&selector).ok();
            if selector.is_none_or(|selector| pods.iter().any(|pod| selector.matches(pod.labels())))
            {
                policies.push(Arc::clone(policy));
            }
        }
    }
    policies
}

/// An undecodable policy counts as empty, which selects every pod and allows nothing.
fn spec(policy: &Object) -> NetworkPolicySpec {
    policy.typed::<NetworkPolicy>().ok().and_then(|policy| policy.spec.clone()).unwrap_or_default()
}

struct SentPolicy {
    revision: u64,
    groups: Vec<Arc<Group>>,
}

/// The policies and peers that one agent has been sent.
#[derive(Default)]
pub(super) struct PolicyView {
    policies: BTreeMap<ObjectKey, SentPolicy>,
    groups: BTreeMap<u64, Arc<Snapshot>>,
}

impl PolicyView {
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// The changes that bring the agent to `policies` (`None`: unchanged) and their current peers.
    pub fn diff(
        &mut self,
        policies: Option<Vec<Arc<Object>>>,
        index: &PeerIndex,
        cache: &Cache,
    ) -> v1::NetworkPolicies {
        let mut changes = v1::NetworkPolicies::default();
        if let Some(policies) = policies {
            let mut old = std::mem::take(&mut self.policies);
            for policy in policies {
                let key = policy.key();
                let sent = old.remove(&key);
                let sent = match sent {
                    Some(sent) if sent.revision == policy.revision => sent,
                    // The previous version keeps its groups alive until the new one has them.
                    _ => {
                        let (assigned, groups) = assign(&policy, index, cache);
                        changes.set.push(assigned);
                        SentPolicy { revision: policy.revision, groups }
                    }
                };
                self.policies.insert(key, sent);
            }
            changes.removed.extend(old.into_keys().map(|key| v1::ObjectKey {
                kind: Some(convert::kind_ref(key.kind)),
                namespace: key.namespace,
                name: key.name,
                uid: String::new(),
            }));
        }
        let sent = std::mem::take(&mut self.groups);
        for group in self.policies.values().flat_map(|policy| &policy.groups) {
            self.groups.entry(group.id).or_insert_with(|| {
                let current = group.snapshot();
                changes.groups.extend(group_changes(group.id, sent.get(&group.id), &current));
                current
            });
        }
        changes
    }
}

/// A policy's message, and the groups that it refers to.
fn assign(
    policy: &Arc<Object>,
    index: &PeerIndex,
    cache: &Cache,
) -> (v1::AssignedPolicy, Vec<Arc<Group>>) {
    let (spec, namespace) = (spec(policy), policy.namespace());
    let mut groups = Vec::new();
    let mut id = |spec: Option<GroupSpec>| {
        let Some(spec) = spec else { return 0 };
        let group = index.group(cache, spec);
        groups.push(Arc::clone(&group));
        group.id
    };
    // The agent resolves the named ports of ingress rules, which are those of its own pods.
    let ingress_groups = (spec.ingress.iter().flatten())
        .map(|rule| id(GroupSpec::new(namespace, rule.from.as_deref(), None)))
        .collect();
    let egress_groups = (spec.egress.iter().flatten())
        .map(|rule| id(GroupSpec::new(namespace, rule.to.as_deref(), rule.ports.as_deref())))
        .collect();
    let policy = Some(convert::object(policy));
    (v1::AssignedPolicy { policy, ingress_groups, egress_groups }, groups)
}

fn group_changes(
    id: u64,
    sent: Option<&Arc<Snapshot>>,
    current: &Arc<Snapshot>,
) -> Option<v1::PeerGroup> {
    if sent.is_some_and(|sent| Arc::ptr_eq(sent, current)) {
        return None;
    }
    let empty = Snapshot::default();
    let sent = sent.map_or(&empty, Arc::as_ref);
    let encode = |peer: &Peer| v1::Peer {
        address: peer.address.to_bits(),
        protocol: peer.protocol.clone(),
        port: peer.port.into(),
    };
    Some(v1::PeerGroup {
        id,
        added: current.peers.difference(&sent.peers).map(encode).collect(),
        removed: sent.peers.difference(&current.peers).map(encode).collect(),
        cluster_dns: current.cluster_dns,
    })
}
