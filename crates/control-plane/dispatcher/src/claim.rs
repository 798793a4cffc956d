//! Node name ownership: a claim identifies the agent that holds a node's name. The leader records
//! it in an annotation on the Node.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_proto::v1;
use quorate_serve::error::bad_request;
use serde::{Deserialize, Serialize};
use tonic::Status;

/// The annotation that holds a [`NodeClaim`] as JSON.
pub(crate) const ANNOTATION: &str = "quorate.dev/agent";
/// Size limit of each identifier that an agent reports.
const MAX_ID_BYTES: usize = 128;

/// Identifies the agent that holds a node's name. An agent of release 0.1 has neither
/// `id` nor `directory`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeClaim {
    /// The cluster ID. A claim restored from another cluster's snapshot is ignored.
    cluster: String,
    /// See `AgentIdentity.id`.
    id: String,
    /// The kernel's boot id.
    boot: String,
    /// See `AgentIdentity.directory`.
    directory: String,
    /// The node's InternalIP.
    pub address: String,
}

impl NodeClaim {
    /// Builds the claim of a registering agent.
    pub fn new(cluster: &str, register: &v1::Register, node: &Node) -> Result<Self, Status> {
        let identity = register.identity.clone().unwrap_or_default();
        let status = node.status.as_ref();
        let info = status.and_then(|status| status.node_info.as_ref());
        let mut addresses = status.into_iter().flat_map(|status| status.addresses.iter().flatten());
        let address = addresses.find(|address| address.type_ == "InternalIP");
        let claim = Self {
            cluster: cluster.to_owned(),
            id: identity.id,
            boot: info.map(|info| info.boot_id.clone()).unwrap_or_default(),
            directory: identity.directory,
            address: address.map(|address| address.address.clone()).unwrap_or_default(),
        };
        let fields = [
            ("identity.id", &claim.id),
            ("identity.directory", &claim.directory),
            ("status.nodeInfo.bootID", &claim.boot),
            ("status.addresses", &claim.address),
        ];
        if let Some((field, _)) = fields.iter().find(|(_, value)| value.len() > MAX_ID_BYTES) {
            return Err(bad_request(format!("{field}: must be at most {MAX_ID_BYTES} bytes")));
        }
        Ok(claim)
    }

    /// The claim that a Node records for `cluster`, if any.
    pub fn recorded(node: &ObjectMeta, cluster: &str) -> Option<Self> {
        let claim: Self = serde_json::from_str(node.annotations.as_ref()?.get(ANNOTATION)?).ok()?;
        (claim.cluster == cluster).then_some(claim)
    }

    /// Writes the claim to a Node's annotation. Returns whether the Node changed.
    pub fn record(&self, node: &mut ObjectMeta) -> bool {
        // Cannot fail: all fields are strings.
        let text = serde_json::to_string(self).unwrap_or_default();
        let annotations = node.annotations.get_or_insert_default();
        annotations.insert(ANNOTATION.to_owned(), text.clone()) != Some(text)
    }

    /// Removes a Node's claim, so that another machine can take its name. Returns whether it had one.
    pub fn release(node: &mut ObjectMeta) -> bool {
        node.annotations.as_mut().and_then(|all| all.remove(ANNOTATION)).is_some()
    }

    /// The ID of the cluster in which the claim is valid.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Whether both claims come from the same agent within one boot. If so, the lock on the data
    /// directory guarantees that the earlier process has exited.
    pub fn is_same_instance(&self, other: &Self) -> bool {
        if self.directory.is_empty() || other.directory.is_empty() {
            return self.boot == other.boot && self.address == other.address;
        }
        self.boot == other.boot && self.directory == other.directory
    }

    /// Whether both claims could come from the same machine. A machine keeps its ID across reboots
    /// and address changes, and keeps its address if it loses its data directory.
    pub fn may_be_same_machine(&self, other: &Self) -> bool {
        self.address == other.address
            || self.id == other.id
            || self.id.is_empty()
            || other.id.is_empty()
    }

    /// The key for this agent instance's heartbeats. They are recorded in addition to the node's,
    /// so that masters can query each other about one instance. The key cannot collide with a node
    /// name.
    pub fn heartbeat_key(&self, node: &str) -> String {
        let instance = if self.directory.is_empty() { &self.address } else { &self.directory };
        format!("{node}/{}/{instance}", self.boot)
    }
}

#[cfg(test)]
#[path = "claim_test.rs"]
mod tests;
