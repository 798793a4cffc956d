//! Handler of `Cluster.Leave`: a node drains and deletes itself, with only its own certificate.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use quorate_objects::kinds;
use quorate_proto::v1;
use quorate_registry::{Consistency, DeleteOptions, Object, RegistryError, WriteOptions};
use quorate_serve::auth::User;
use quorate_serve::error::{registry_status, status};
use quorate_serve::messages::is_ready;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::cluster::ClusterService;

/// Time budget for evictions in one call. The next call evicts the remaining pods.
const EVICTION_TIME: Duration = Duration::from_secs(1);

impl ClusterService {
    pub(crate) async fn handle_leave(
        &self,
        caller: Option<Arc<User>>,
        request: v1::LeaveRequest,
    ) -> Result<v1::LeaveResponse, Status> {
        let name = caller.as_deref().and_then(User::node).ok_or_else(|| {
            let text = "only a node may leave, with its own certificate; to remove another node, \
                        use `quorate drain` and `quorate delete node`";
            status(Code::PermissionDenied, "Forbidden", text)
        })?;
        // Admission policies and webhooks see the node as the user, not the control plane.
        let user = caller.as_deref().map(User::admission_info);
        let options = DeleteOptions { user, ..DeleteOptions::default() };
        let remaining = if request.delete {
            let deleted = Box::pin(self.registry.delete(&kinds::NODE, "", name, &options)).await;
            deleted.map(|_| Vec::new())
        } else {
            self.drain(name, &options).await
        };
        match remaining {
            Ok(remaining_pods) => Ok(v1::LeaveResponse { remaining_pods }),
            Err(error) if error.is_not_found() => Ok(v1::LeaveResponse::default()),
            Err(error) => Err(registry_status(error)),
        }
    }

    /// Cordons a node and evicts its pods. Returns the remaining pods, each with its state.
    async fn drain(
        &self,
        name: &str,
        delete: &DeleteOptions,
    ) -> Result<Vec<String>, RegistryError> {
        let registry = &self.registry;
        let options = WriteOptions { user: delete.user.clone(), ..WriteOptions::default() };
        let cordon = |node: &mut Node| {
            node.spec.get_or_insert_default().unschedulable.replace(true) != Some(true)
        };
        Box::pin(registry.modify::<Node>(&kinds::NODE, "", name, &options, cordon)).await?;
        let node = registry.get(&kinds::NODE, "", name, Consistency::Linearizable).await?;
        let deadline = Instant::now() + EVICTION_TIME;
        let mut remaining = Vec::new();
        for pod in registry.cache().pods_on(name) {
            // Do not wait for terminating pods on a NotReady node: they are removed only when the
            // Node is deleted.
            if is_of_daemon_set(&pod) || (pod.is_deleting() && !is_ready(&node)) {
                continue;
            }
            let state = if pod.is_deleting() {
                "terminating".to_owned()
            } else if Instant::now() >= deadline {
                "not evicted yet".to_owned()
            } else {
                self.evict(&pod, delete).await
            };
            remaining.push(format!("{}/{} ({state})", pod.namespace(), pod.name()));
        }
        Ok(remaining)
    }

    /// Evicts a pod and returns the outcome as text, so that a refused eviction does not stop the
    /// drain.
    async fn evict(&self, pod: &Object, options: &DeleteOptions) -> String {
        let options = DeleteOptions { uid: Some(pod.uid().to_owned()), ..options.clone() };
        match Box::pin(self.registry.evict(pod.namespace(), pod.name(), &options)).await {
            Ok(_) => "terminating".to_owned(),
            Err(error) => error.to_string(),
        }
    }
}

fn is_of_daemon_set(pod: &Object) -> bool {
    let mut owners = pod.meta.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.kind == "DaemonSet")
}

#[cfg(test)]
#[path = "leave_test.rs"]
mod tests;
