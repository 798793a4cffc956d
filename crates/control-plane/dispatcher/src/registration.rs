//! Node registration: creates or updates the Node object from what its agent reports.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_net_util::Backoff;
use quorate_objects::{count, kinds, node, pod, pod_network};
use quorate_proto::v1;
use quorate_registry::{
    Consistency, EventRecord, EventType, Object, Registry, RegistryError, WriteOptions,
};
use quorate_serve::error::bad_request;
use quorate_serve::messages::json;
use quorate_store::{AlarmKind, Term};
use serde_json::Value;
use tonic::Status;

use crate::Shared;
use crate::claim::NodeClaim;

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Labels in this domain are for administrators, as under Kubernetes' NodeRestriction.
const RESERVED_DOMAIN: &str = "node-restriction.kubernetes.io";
/// Conditions that are removed when an agent no longer reports them.
const OPTIONAL_CONDITIONS: [&str; 6] = [
    node::BINARY_REPLACED,
    node::RESTIC_MISSING,
    quorate_objects::fault::DRAIN_CONDITION,
    pod_network::HEALTHY,
    pod_network::ENCRYPTED,
    "ResourceLimitsEnforced",
];
/// The length of a WireGuard key in base64.
const KEY_BYTES: usize = 44;

/// The Node as reported by its agent. Every master keeps it, and the ready leader writes it.
pub(crate) struct Registration {
    pub node: Node,
    /// Reserved labels that the agent requested. They are dropped, because rejecting the agent
    /// would take its node down.
    reserved_labels: Vec<String>,
    pub claim: NodeClaim,
    /// The previous agent's claim, if admission allowed this agent to replace it.
    pub replaces: Option<NodeClaim>,
}

impl Registration {
    pub fn decode(register: &v1::Register, cluster: &str) -> Result<Self, Status> {
        count::check_body(count::of_json(&register.node_json), 0)
            .map_err(|error| bad_request(format!("node_json has {error}")))?;
        let value = if register.node_json.is_empty() {
            serde_json::json!({})
        } else {
            json(&register.node_json, "node_json")?
        };
        check_fields(&value)?;
        let mut node: Node = serde_json::from_slice(value.to_string().as_bytes())
            .map_err(|e| bad_request(format!("node_json is not a valid Node: {e}")))?;
        node.metadata.name = Some(register.node_name.clone());
        let claim = NodeClaim::new(cluster, register, &node)?;
        claim.record(&mut node.metadata);
        let labels = node.metadata.labels.iter_mut();
        let reserved = labels.flat_map(|labels| labels.extract_if(.., |key, _| is_reserved(key)));
        let reserved_labels = reserved.map(|(key, _)| key).collect();
        Ok(Self { node, reserved_labels, claim, replaces: None })
    }

    /// Creates or updates the Node, retrying until it succeeds or the future is dropped. The cache
    /// must have caught up with the start of `term`. Returns false if another agent has claimed the
    /// node since this one was admitted.
    pub async fn write(&self, shared: &Shared, term: Term) -> bool {
        let registry = &shared.registry;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            match self.write_once(registry, term).await {
                Ok(claimed) => return claimed,
                Err(RegistryError::Invalid(invalid)) => {
                    // Retrying would not help. Keep the session, so that the node's pods are still
                    // served.
                    tracing::error!(%invalid, "rejected node registration: invalid Node object");
                    return self.cached(registry).is_none_or(|node| self.may_claim(&node.meta));
                }
                Err(error) => tracing::warn!(%error, "failed to write the Node"),
            }
            // At the storage quota, continue without the write: freeing space by deleting pods
            // requires their agents.
            let full =
                shared.store.alarms().borrow().iter().any(|a| a.kind() == AlarmKind::NoSpace);
            if let Some(node) = self.cached(registry).filter(|_| full) {
                return self.may_claim(&node.meta);
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Whether the cached Node already matches this registration.
    pub fn is_written(&self, registry: &Registry) -> bool {
        let Some(object) = self.cached(registry) else { return false };
        let Ok(node) = object.typed::<Node>() else { return false };
        let labels = self.node.metadata.labels.iter().flatten();
        let none = NodeStatus::default();
        let old = node.status.as_ref().unwrap_or(&none);
        let mut labels = labels.map(|(key, value)| object.labels().get(key) == Some(value));
        labels.all(|same| same)
            && self.missing_reserved_label(&object).is_none()
            && NodeClaim::recorded(&object.meta, self.claim.cluster()).as_ref() == Some(&self.claim)
            && self.node.status.as_ref().is_none_or(|status| merged(old, status) == *old)
    }

    fn cached(&self, registry: &Registry) -> Option<Arc<Object>> {
        let name = self.node.metadata.name.as_deref().unwrap_or_default();
        registry.cache().get(&kinds::NODE, "", name)
    }

    fn may_claim(&self, node: &ObjectMeta) -> bool {
        NodeClaim::recorded(node, self.claim.cluster()).is_none_or(|holder| {
            holder.is_same_instance(&self.claim) || Some(holder) == self.replaces
        })
    }

    async fn write_once(&self, registry: &Registry, term: Term) -> Result<bool, RegistryError> {
        let name = self.node.metadata.name.as_deref().unwrap_or_default();
        let options = WriteOptions::fenced(term);
        match registry.get(&kinds::NODE, "", name, Consistency::Linearizable).await {
            Ok(_) => {}
            Err(error) if error.is_not_found() => {
                registry.create_typed(&self.node, &options).await?;
            }
            Err(error) => return Err(error),
        }
        let metadata = |node: &mut Node| {
            self.may_claim(&node.metadata)
                && (self.claim.record(&mut node.metadata) | self.merge_labels(node))
        };
        let node = registry.modify::<Node>(&kinds::NODE, "", name, &options, metadata).await?;
        if !self.may_claim(&node.meta) {
            return Ok(false);
        }
        if let Some(label) = self.missing_reserved_label(&node) {
            tracing::warn!(node = name, label, "ignored a reserved label of an agent");
            let text =
                format!("an agent cannot set the label {label:.317}; use `quorate label node`");
            let (warning, source) = (EventType::Warning, "node-admission");
            let event = EventRecord::about(&node, warning, "ReservedLabel", &text, source, None);
            registry.events().record(event);
        }
        if let Some(status) = &self.node.status {
            write_status(registry, name, status, term).await?;
        }
        Ok(true)
    }

    /// Finds a reserved label that the agent requested and no administrator has set.
    fn missing_reserved_label(&self, node: &Object) -> Option<&str> {
        let mut keys = self.reserved_labels.iter().map(String::as_str);
        keys.find(|key| !node.labels().contains_key(*key))
    }

    /// Applies the agent's labels over the Node's and keeps all other labels. Returns whether the
    /// Node changed.
    fn merge_labels(&self, node: &mut Node) -> bool {
        let mut changed = false;
        for (key, value) in self.node.metadata.labels.iter().flatten() {
            let labels = node.metadata.labels.get_or_insert_default();
            changed |= labels.insert(key.clone(), value.clone()).as_ref() != Some(value);
        }
        changed
    }
}

/// Rejects fields that an agent may not set, such as a pod CIDR or a finalizer.
fn check_fields(node: &Value) -> Result<(), Status> {
    for (part, allowed) in [("metadata", &["name", "labels"][..]), ("spec", &["taints"])] {
        let mut fields = node[part].as_object().into_iter().flatten();
        if let Some((field, _)) =
            fields.find(|(field, value)| !value.is_null() && !allowed.contains(&field.as_str()))
        {
            return Err(bad_request(format!(
                "node_json: an agent cannot set {part}.{field:.100}; set it on the Node instead"
            )));
        }
    }
    Ok(())
}

pub(crate) fn is_reserved(label: &str) -> bool {
    let subdomain =
        label.split_once('/').and_then(|(domain, _)| domain.strip_suffix(RESERVED_DOMAIN));
    subdomain.is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
}

/// Writes the node status that an agent reported. Conditions are merged, and `Ready` is left
/// unchanged because the node monitor owns it.
pub(crate) async fn write_status(
    registry: &Registry,
    name: &str,
    status: &NodeStatus,
    term: Term,
) -> Result<(), RegistryError> {
    let options = WriteOptions::fenced(term);
    let merge = |node: &mut Node| {
        let old = node.status.take().unwrap_or_default();
        let new = merged(&old, status);
        let changed = new != old;
        node.status = Some(new);
        changed
    };
    registry.modify_status::<Node>(&kinds::NODE, "", name, &options, merge).await?;
    Ok(())
}

/// Publishes an agent's WireGuard public key to other nodes, in an annotation on its Node.
pub(crate) async fn write_public_key(
    registry: &Registry,
    name: &str,
    key: &str,
    term: Term,
) -> Result<(), RegistryError> {
    if key.len() != KEY_BYTES {
        return Ok(());
    }
    let annotate = |node: &mut Node| {
        let annotations = node.metadata.annotations.get_or_insert_default();
        annotations.insert(pod_network::PUBLIC_KEY.into(), key.into()).as_deref() != Some(key)
    };
    let options = WriteOptions::fenced(term);
    registry.modify::<Node>(&kinds::NODE, "", name, &options, annotate).await.map(drop)
}

fn merged(old: &NodeStatus, given: &NodeStatus) -> NodeStatus {
    let mut new = given.clone();
    let mut conditions = old.conditions.clone().unwrap_or_default();
    if let Some(reported) = &given.conditions {
        let is_reported = |kind: &str| reported.iter().any(|c| c.type_ == kind);
        conditions.retain(|c| !OPTIONAL_CONDITIONS.contains(&&*c.type_) || is_reported(&c.type_));
    }
    for condition in given.conditions.iter().flatten().filter(|c| c.type_ != node::READY) {
        match conditions.iter_mut().find(|c| c.type_ == condition.type_) {
            // A restarted agent has no network check result yet, so keep the previous one.
            Some(_) if condition.reason.as_deref() == Some(pod_network::CHECKING) => {}
            // Skip the write if only the timestamps changed.
            Some(c)
                if (&c.status, &c.reason, &c.message)
                    == (&condition.status, &condition.reason, &condition.message) => {}
            Some(present) => *present = condition.clone(),
            None => conditions.push(condition.clone()),
        }
    }
    new.conditions = (!conditions.is_empty()).then_some(conditions);
    // A registration carries neither conditions nor volumes, so keep the old volumes. A status
    // report carries both in full.
    if given.conditions.is_none() {
        new.volumes_attached.clone_from(&old.volumes_attached);
        new.volumes_in_use.clone_from(&old.volumes_in_use);
    }
    new.addresses = new.addresses.or_else(|| old.addresses.clone());
    new.capacity = new.capacity.or_else(|| old.capacity.clone());
    new.allocatable = new.allocatable.or_else(|| old.allocatable.clone());
    // Clients write the extended resources, so an agent's lists lack them.
    for (list, stored) in
        [(&mut new.capacity, &old.capacity), (&mut new.allocatable, &old.allocatable)]
    {
        for (name, amount) in stored.iter().flatten().filter(|(name, _)| pod::is_extended(name)) {
            list.get_or_insert_default().entry(name.clone()).or_insert_with(|| amount.clone());
        }
    }
    new.node_info = new.node_info.or_else(|| old.node_info.clone());
    new.images = new.images.or_else(|| old.images.clone());
    new.daemon_endpoints = new.daemon_endpoints.or_else(|| old.daemon_endpoints.clone());
    new
}

#[cfg(test)]
#[path = "registration_test.rs"]
mod tests;
