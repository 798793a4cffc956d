//! Networks as NetworkPolicies. A pod has a label for each of its networks, and each network's
//! policy admits the pods with that label.

use std::collections::BTreeMap;

use quorate_objects::compose::PROJECT_LABEL;
use serde_json::{Value, json};

use super::context::Context;
use super::names;
use super::service::Builder;
use crate::model::{Attachment, NamespaceMode, Network, Project};

const NETWORK_LABEL_PREFIX: &str = "network.compose.quorate.dev/";
const DEFAULT_NETWORK: &str = "default";

/// Who can reach a service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// No policy selects it.
    Open,
    /// The members of its networks, and clients of its published ports.
    Isolated,
    /// Only the members of its networks, if it has any.
    Internal,
    /// It is on the node's network.
    Host,
}

/// Whether the project asks for isolation. One that only has the default network gets no policy,
/// so that it also runs on nodes that cannot enforce any.
fn isolates(project: &Project) -> bool {
    project.networks.iter().any(|(key, network)| key != DEFAULT_NETWORK || network.internal)
}

/// The label of a network's members. It holds Docker's name of the network, so projects in one
/// namespace share a network exactly if they would in Docker.
fn label(project: &Project, key: &str) -> String {
    let name = match project.networks.get(key) {
        Some(Network { name: Some(name), .. }) => name.clone(),
        Some(Network { external: true, .. }) => key.to_owned(),
        _ => format!("{}_{key}", project.name),
    };
    format!("{NETWORK_LABEL_PREFIX}{}", names::label_value(&name))
}

fn members(project: &Project, key: &str) -> Value {
    json!({"podSelector": {"matchLabels": {label(project, key): "true"}}})
}

/// One policy for each network.
pub(super) fn policies(context: &mut Context<'_>) -> Vec<Value> {
    let project = context.project;
    let mut policies = Vec::new();
    for (key, network) in &project.networks {
        // `label` reads the name, and `Builder::networks` whether it is internal.
        let Network { name: _, internal: _, external, labels, origin } = network;
        if *external {
            context.diagnostics.warning(
                origin.at("external"),
                "an external network connects only projects in the same namespace, and no \
                 containers outside the cluster",
                "deploy the projects that share it with the same --namespace",
            );
        }
        if !isolates(project) {
            if !labels.is_empty() {
                let message = "the default network alone has no object to label";
                context.diagnostics.warning(origin.at("labels"), message, "remove the labels");
            }
            continue;
        }
        let name = names::dns_label(&format!("{}-network-{key}", project.name));
        let mut policy = context.object("NetworkPolicy", &name, &origin.location);
        context.add_labels(&mut policy["metadata"], labels, origin, "labels");
        let mut selected = members(project, key)["podSelector"].take();
        selected["matchLabels"][PROJECT_LABEL] = json!(names::project_label(&project.name));
        policy["spec"] = json!({
            "podSelector": selected,
            "policyTypes": ["Ingress"],
            "ingress": [{"from": [members(project, key)]}],
        });
        policies.push(policy);
    }
    policies
}

impl Builder<'_, '_> {
    pub fn networks(
        &mut self,
        networks: &BTreeMap<String, Attachment>,
        mode: Option<&NamespaceMode>,
    ) -> Reach {
        let project = self.context.project;
        let mut keys: Vec<&str> = networks.keys().map(String::as_str).collect();
        match mode {
            None => {}
            Some(NamespaceMode::Host) => {
                self.pod["hostNetwork"] = json!(true);
                self.pod["dnsPolicy"] = json!("ClusterFirstWithHostNet");
                return Reach::Host;
            }
            Some(NamespaceMode::Other(mode)) if mode == "none" => {
                self.policy("-isolated", json!({"policyTypes": ["Ingress", "Egress"]}));
                return Reach::Internal;
            }
            Some(NamespaceMode::Other(mode)) if mode == "bridge" || mode == DEFAULT_NETWORK => {
                if isolates(project) && !project.networks.contains_key(DEFAULT_NETWORK) {
                    self.policy("-isolated", json!({"policyTypes": ["Ingress"]}));
                }
                keys.push(DEFAULT_NETWORK);
            }
            Some(NamespaceMode::Service(_)) => self.refuse(
                self.at("network_mode"),
                "each service is a pod of its own and cannot join another's network namespace",
                "connect by the service's name, or deploy both containers in one pod with a \
                 Kubernetes manifest",
            ),
            Some(NamespaceMode::Other(mode)) => {
                let message = format!("\"{mode}\" is not supported");
                let remedy = "use host, none, bridge, or networks";
                self.refuse(self.at("network_mode"), message, remedy);
            }
        }
        for key in &keys {
            self.metadata["labels"][label(project, key)] = json!("true");
        }
        let is_internal = |key: &&str| project.networks.get(*key).is_some_and(|n| n.internal);
        if keys.is_empty() || !keys.iter().all(is_internal) {
            return if isolates(project) { Reach::Isolated } else { Reach::Open };
        }
        let peers: Vec<Value> = keys.iter().map(|key| members(project, key)).collect();
        let dns = json!({
            "to": [{
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
                "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
            }],
            "ports": [{"protocol": "UDP", "port": 53}, {"protocol": "TCP", "port": 53}],
        });
        let spec = json!({"policyTypes": ["Egress"], "egress": [{"to": peers}, dns]});
        self.policy("-internal", spec);
        Reach::Internal
    }

    /// Adds a policy that selects the service's pods.
    pub fn policy(&mut self, suffix: &str, mut spec: Value) {
        let mut policy = self.object("NetworkPolicy", suffix);
        spec["podSelector"] = json!({"matchLabels": self.selector()});
        policy["spec"] = spec;
        self.supporting.push(policy);
    }
}

#[cfg(test)]
#[path = "networks_test.rs"]
mod tests;
