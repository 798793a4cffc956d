//! The NetworkPolicies that select the node's pods, and the peers that the leader has resolved for
//! their rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};
use quorate_objects::Selector;
use quorate_proto::v1;
use serde::{Deserialize, Serialize};
use tracing::warn;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Policy {
    pub namespace: String,
    pub spec: NetworkPolicySpec,
    /// For each ingress rule, its key in [`Policies::groups`]; 0 if it has no group.
    pub ingress_groups: Vec<u64>,
    /// Like `ingress_groups`, for egress rules.
    pub egress_groups: Vec<u64>,
}

impl Policy {
    /// Whether the policy applies to a pod. A policy with an invalid selector applies to its whole
    /// namespace.
    #[must_use]
    pub fn selects(&self, pod: &Pod) -> bool {
        let selector = || Selector::from_label_selector(self.spec.pod_selector.as_ref()?).ok();
        pod.metadata.namespace.as_ref() == Some(&self.namespace)
            && pod.spec.as_ref().and_then(|spec| spec.host_network) != Some(true)
            && selector()
                .is_none_or(|selector| selector.matches_labels(pod.metadata.labels.as_ref()))
    }
}

/// A pod that a rule's selectors match or, with a protocol and a port, a named port of a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    pub address: Ipv4Addr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<(String, u16)>,
}

impl From<v1::Peer> for Peer {
    fn from(peer: v1::Peer) -> Self {
        let port = u16::try_from(peer.port).unwrap_or_default();
        let port = (!peer.protocol.is_empty()).then_some((peer.protocol, port));
        Self { address: Ipv4Addr::from_bits(peer.address), port }
    }
}

/// The peers that a rule's selectors resolve to.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub struct PeerGroup {
    pub peers: BTreeSet<Peer>,
    /// Whether the rule's selectors match the node's DNS server.
    pub cluster_dns: bool,
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub struct Policies {
    /// Keyed by "namespace/name".
    pub by_name: BTreeMap<String, Policy>,
    pub groups: BTreeMap<u64, PeerGroup>,
}

impl Policies {
    pub fn apply(&mut self, changes: v1::NetworkPolicies) {
        for key in changes.removed {
            self.by_name.remove(&format!("{}/{}", key.namespace, key.name));
        }
        for v1::AssignedPolicy { policy, ingress_groups, egress_groups } in changes.set {
            let object = policy.unwrap_or_default();
            let name = format!("{}/{}", object.namespace, object.name);
            let spec = match serde_json::from_slice::<NetworkPolicy>(&object.json) {
                Ok(policy) => policy.spec.unwrap_or_default(),
                Err(error) => {
                    warn!(%error, name, "failed to decode NetworkPolicy; isolating its namespace");
                    let types = vec!["Ingress".to_owned(), "Egress".to_owned()];
                    NetworkPolicySpec { policy_types: Some(types), ..Default::default() }
                }
            };
            let namespace = object.namespace;
            self.by_name.insert(name, Policy { namespace, spec, ingress_groups, egress_groups });
        }
        for change in changes.groups {
            let group = self.groups.entry(change.id).or_default();
            for peer in change.removed {
                group.peers.remove(&Peer::from(peer));
            }
            group.peers.extend(change.added.into_iter().map(Peer::from));
            group.cluster_dns = change.cluster_dns;
        }
        let used: BTreeSet<u64> = (self.by_name.values())
            .flat_map(|policy| policy.ingress_groups.iter().chain(&policy.egress_groups).copied())
            .collect();
        self.groups.retain(|id, _| used.contains(id));
    }
}
