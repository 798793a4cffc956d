//! NetworkPolicy distribution: each node receives the policies that select its pods, and the
//! addresses that their rules resolve to. Agents never see the pods of other nodes.

mod peers;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};
use quorate_objects::{Selector, kinds, network_policy};
use quorate_proto::v1;
use quorate_registry::{Cache, EventRecord, EventRecorder, EventType, Object, ObjectKey, View};
use quorate_serve::messages;
use quorate_store::Term;

use crate::projection;
pub(crate) use peers::PeerIndex;
use peers::{Group, GroupSpec, Peer, Snapshot};

/// The policies that select at least one pod on a node.
pub(crate) fn selecting(view: &View, node: &str) -> Vec<Arc<Object>> {
    let mut namespaces: BTreeMap<&str, Vec<&Arc<Object>>> = BTreeMap::new();
    for pod in view.pods_on(node) {
        namespaces.entry(pod.namespace()).or_default().push(pod);
    }
    let mut policies = Vec::new();
    for (namespace, pods) in namespaces {
        for policy in view.iter(&kinds::NETWORK_POLICY, Some(namespace)) {
            let typed = decode(policy);
            let selector = typed.spec.as_ref().and_then(|spec| spec.pod_selector.as_ref());
            let selector = selector.and_then(|it| Selector::from_label_selector(it).ok());
            if selector.is_none_or(|selector| pods.iter().any(|pod| selector.matches(pod.labels())))
            {
                policies.push(Arc::clone(policy));
            }
        }
    }
    policies
}

/// An undecodable policy counts as empty, which selects every pod and allows nothing.
fn decode(policy: &Object) -> Arc<NetworkPolicy> {
    policy.typed::<NetworkPolicy>().unwrap_or_default()
}

struct SentPolicy {
    revision: u64,
    groups: Vec<Arc<Group>>,
}

/// The policies and peers that one agent has been sent.
#[derive(Default)]
pub(crate) struct PolicyView {
    policies: BTreeMap<ObjectKey, SentPolicy>,
    groups: BTreeMap<u64, Arc<Snapshot>>,
    /// Policies that were sent without their rules for exceeding a limit, with the reason. Drained
    /// when the warning events are recorded.
    oversized: Vec<(Arc<Object>, String)>,
}

impl PolicyView {
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// Records a warning event on each policy that exceeds a limit. Only earlier releases could
    /// store such a policy.
    pub fn report_oversized(&mut self, events: &EventRecorder, term: Term) {
        for (policy, excess) in self.oversized.drain(..) {
            let message = format!("The policy allows nothing, because it {excess}");
            let (reason, component) = ("TooLarge", "network-policy-controller");
            let warning = EventType::Warning;
            events.record(EventRecord::about(
                &policy,
                warning,
                reason,
                message,
                component,
                Some(term),
            ));
        }
    }

    /// Computes the delta that updates the agent to `policies` and their current peers. `None`
    /// means that the policies are unchanged.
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
                    // `sent` keeps the old version's peer groups alive, so that the new version can
                    // reuse them.
                    _ => {
                        let typed = decode(&policy);
                        let empty = NetworkPolicySpec::default();
                        let spec = typed.spec.as_ref().unwrap_or(&empty);
                        let (assigned, groups) = match network_policy::excess(spec) {
                            None => assign(&policy, spec, index, cache),
                            Some(excess) => {
                                self.oversized.push((Arc::clone(&policy), excess));
                                (without_rules(&policy, spec), Vec::new())
                            }
                        };
                        changes.set.push(assigned);
                        SentPolicy { revision: policy.revision, groups }
                    }
                };
                self.policies.insert(key, sent);
            }
            changes.removed.extend(old.into_keys().map(|key| v1::ObjectKey {
                kind: Some(messages::kind_ref(key.kind)),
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

/// Encodes a policy without its rules, so that it fails closed: it isolates its pods and allows
/// nothing.
fn without_rules(policy: &Object, spec: &NetworkPolicySpec) -> v1::AssignedPolicy {
    let json = serde_json::json!({
        "spec": {"podSelector": spec.pod_selector, "policyTypes": spec.policy_types},
    });
    let policy = v1::Object { json: json.to_string().into(), ..messages::object(policy) };
    v1::AssignedPolicy { policy: Some(policy), ..Default::default() }
}

/// Encodes a policy for the agent, and returns the peer groups that it references.
fn assign(
    policy: &Object,
    spec: &NetworkPolicySpec,
    index: &PeerIndex,
    cache: &Cache,
) -> (v1::AssignedPolicy, Vec<Arc<Group>>) {
    let namespace = policy.namespace();
    let mut groups = Vec::new();
    let mut id = |spec: Option<GroupSpec>| {
        let Some(spec) = spec else { return 0 };
        let group = index.group(cache, spec);
        groups.push(Arc::clone(&group));
        group.id
    };
    // Named ports in ingress rules refer to the node's own pods, so the agent resolves them.
    let ingress_groups = (spec.ingress.iter().flatten())
        .map(|rule| id(GroupSpec::new(namespace, rule.from.as_deref(), None)))
        .collect();
    let egress_groups = (spec.egress.iter().flatten())
        .map(|rule| id(GroupSpec::new(namespace, rule.to.as_deref(), rule.ports.as_deref())))
        .collect();
    let policy = Some(projection::object(policy));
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use quorate_registry::{Registry, RegistryOptions};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn oversized_policy_fails_closed() {
        let (store, cancel) = (quorate_store::MemoryStore::new(), Default::default());
        let registry = Registry::start(store, RegistryOptions::default(), cancel);
        let rules = vec![json!({"from": [{"podSelector": {}}]}); 201];
        let selector = json!({"matchLabels": {"a": "b"}});
        let value = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": "p", "namespace": "d"},
            "spec": {"podSelector": selector, "policyTypes": ["Ingress"], "ingress": rules}});
        let policy = Arc::new(Object::from_value(&kinds::NETWORK_POLICY, value, 1).unwrap());
        let mut view = PolicyView::default();
        let changes = view.diff(Some(vec![policy]), &PeerIndex::default(), registry.cache());
        assert!(changes.groups.is_empty() && view.oversized.len() == 1);
        let sent = &changes.set[0].policy.as_ref().unwrap().json;
        let spec = serde_json::from_slice::<NetworkPolicy>(sent).unwrap().spec;
        assert_eq!(json!(spec), json!({"podSelector": selector, "policyTypes": ["Ingress"]}));
    }
}
