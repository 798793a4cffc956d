//! Fast path for pod status updates and bindings, by far the most frequent writes. The new JSON is
//! spliced into the stored bytes; the rest of the pod is neither decoded nor re-encoded.

use std::borrow::Cow;

use bytes::{BufMut as _, Bytes, BytesMut};
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use quorate_objects::pod::{AGENT_CONDITIONS, DISRUPTION_TARGET};
use quorate_objects::{FieldError, Invalid, kinds};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::RegistryError;
use crate::object::{Object, ObjectKey};

/// A change to a pod's status and, for a binding, its node name.
pub(crate) struct PodStatusPatch {
    /// The new status, as JSON.
    pub status: Bytes,
    /// The node to bind the pod to.
    pub node: Option<String>,
}

impl PodStatusPatch {
    pub fn new(status: &PodStatus, node: Option<String>) -> Result<Self, RegistryError> {
        let text = serde_json::to_vec(status);
        let text = text.map_err(|error| RegistryError::Internal(error.to_string()))?;
        Ok(Self { status: text.into(), node })
    }

    /// Builds a patch from a status that the pod's agent has sent. Only the agent's own conditions
    /// are taken from it, because its copies of the others may be stale. The agent may also add
    /// DisruptionTarget to a pod that it evicts, unless the pod already has that condition.
    pub fn read(key: &ObjectKey, status: &[u8], old: &Object) -> Result<Self, RegistryError> {
        let mut status: PodStatus = serde_json::from_slice(status).map_err(|error| {
            let error = FieldError::invalid("status", "", error.to_string());
            RegistryError::from(Invalid::new(key.kind, &key.name, vec![error]))
        })?;
        let others = others(old)?;
        let mut conditions = status.conditions.take().unwrap_or_default();
        let marked = others.iter().any(|one| one.type_ == DISRUPTION_TARGET);
        conditions.retain(|one| {
            let evicts = one.type_ == DISRUPTION_TARGET
                && one.reason.as_deref() == Some("TerminationByKubelet");
            AGENT_CONDITIONS.contains(&one.type_.as_str()) || (evicts && !marked)
        });
        conditions.extend(others);
        status.conditions = (!conditions.is_empty()).then_some(conditions);
        Self::new(&status, None)
    }

    /// The patch as a pod that has no other fields.
    pub fn value(&self) -> Value {
        // `new` serialized the status, so it is valid JSON.
        let status: Value = serde_json::from_slice(&self.status).unwrap_or_default();
        let mut value = json!({
            "apiVersion": kinds::POD.api_version(), "kind": kinds::POD.kind, "status": status,
        });
        if let Some(node) = &self.node {
            value["spec"] = json!({"nodeName": node});
        }
        value
    }
}

impl Object {
    /// Splices the patch into this pod's JSON and returns the bytes to store. `Some(None)`: nothing
    /// changes. `None`: the fast path does not apply, so the caller must decode the pod.
    pub(crate) fn splice_status(&self, part: &PodStatusPatch) -> Option<Option<Bytes>> {
        let end = self.json.len().checked_sub(1)?;
        let (from, to) = self.offsets.status.unwrap_or((end, end));
        let spec = self.offsets.spec.filter(|spec| *spec <= from)?;
        // Updating a terminating pod may need more than a status change.
        if self.is_deleting() || (part.node.is_some() && self.field("spec.nodeName").is_some()) {
            return None;
        }
        if part.node.is_none() && self.json[from..to] == *part.status {
            return Some(None);
        }
        let mut text = BytesMut::with_capacity(self.json.len() + part.status.len() + 64);
        text.put_slice(&self.json[..self.inside]);
        text.put_slice(&self.json[self.behind..spec]);
        if let Some(node) = &part.node {
            text.put_slice(format!("\"nodeName\":{}", Value::from(node.as_str())).as_bytes());
            text.put_slice(if self.json.get(spec) == Some(&b'}') { b"" } else { b"," });
        }
        text.put_slice(&self.json[spec..from]);
        text.put_slice(if from == to { b",\"status\":" } else { b"" });
        text.put_slice(&part.status);
        text.put_slice(&self.json[to..]);
        Some(Some(text.freeze()))
    }
}

/// A pod status reduced to its condition types.
#[derive(Deserialize)]
struct Conditions<'a> {
    #[serde(borrow, default)]
    conditions: Vec<Condition<'a>>,
}

#[derive(Deserialize)]
struct Condition<'a> {
    #[serde(borrow, rename = "type")]
    name: Cow<'a, str>,
}

/// The pod's conditions that the agent does not own. Most pods have none, which a scan of the
/// status JSON shows without decoding the pod.
fn others(old: &Object) -> Result<Vec<PodCondition>, RegistryError> {
    if let Some(text) = old.status_text()
        && let Ok(status) = serde_json::from_slice::<Conditions<'_>>(text)
        && status.conditions.iter().all(|one| AGENT_CONDITIONS.contains(&&*one.name))
    {
        return Ok(Vec::new());
    }
    let old = old.typed::<Pod>()?;
    let conditions = old.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let others = conditions.filter(|one| !AGENT_CONDITIONS.contains(&one.type_.as_str()));
    Ok(others.cloned().collect())
}

/// The result of editing an object.
pub(crate) enum Edited {
    /// The complete new object.
    Object(Value),
    /// Only a pod's status and node name.
    PodStatusPatch(PodStatusPatch),
}

impl From<Value> for Edited {
    fn from(value: Value) -> Self {
        Self::Object(value)
    }
}

#[cfg(test)]
#[path = "pod_status_patch_test.rs"]
mod tests;
