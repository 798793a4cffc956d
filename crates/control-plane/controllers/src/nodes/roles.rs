//! Node role controller: labels the nodes that run on a master's machine as control plane.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Node;
use quorate_objects::kinds;
use quorate_objects::node::is_on_master;
use quorate_registry::{EventKind, ObjectEvent};

use crate::api_access::ApiAccess;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

const LABEL: &str = "node-role.kubernetes.io/control-plane";
/// Marks the nodes whose label this controller set. A label set by a user is never removed.
const MANAGED: &str = "quorate.dev/managed-role";
/// No watch event reports a change of the masters.
const MASTER_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Maintains the control-plane label. A single key stands for all nodes.
pub struct NodeRoles {
    pub context: Arc<Context>,
    pub access: ApiAccess,
}

/// Returns the node with the label added or removed, or `None` if nothing changes.
fn relabelled(node: &Node, urls: &[String]) -> Option<Node> {
    let meta = &node.metadata;
    let labelled = meta.labels.as_ref().is_some_and(|all| all.contains_key(LABEL));
    let managed = meta.annotations.as_ref().is_some_and(|all| all.contains_key(MANAGED));
    let wanted = is_on_master(node, urls);
    let is_right = if wanted { labelled } else { !managed };
    if is_right {
        return None;
    }
    let mut node = node.clone();
    let labels = node.metadata.labels.get_or_insert_default();
    let annotations = node.metadata.annotations.get_or_insert_default();
    if wanted {
        labels.insert(LABEL.to_owned(), String::new());
        annotations.insert(MANAGED.to_owned(), "true".to_owned());
    } else {
        labels.remove(LABEL);
        annotations.remove(MANAGED);
    }
    Some(node)
}

#[async_trait]
impl Controller for NodeRoles {
    fn name(&self) -> &'static str {
        "node-roles"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let is_node = event.object.as_ref().is_some_and(|object| *object.kind == kinds::NODE);
        if is_node && event.kind == EventKind::Added { self.all_keys() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::NODE, "", "*")]
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        let urls = (self.access.urls)();
        let mut result = Ok(Requeue::After(MASTER_POLL_INTERVAL));
        // An empty list means that the masters are unknown, so change no labels.
        for node in self.context.list::<Node>(None).iter().filter(|_| !urls.is_empty()) {
            if let Some(node) = relabelled(node, &urls)
                && let Err(error) = self.context.update(&node).await
            {
                result = Err(error);
            }
        }
        result
    }
}

#[cfg(test)]
#[path = "roles_test.rs"]
mod tests;
