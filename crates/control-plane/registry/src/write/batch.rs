//! Batch writes: runs many independent writes concurrently, including pod bindings and pod status
//! updates.
//!
//! A status update is rejected unless the pod is bound to the reporting node; otherwise the credentials
//! of one node could fail or delete any pod in the cluster.

use std::sync::Arc;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{kinds, pod};
use quorate_store::Term;
use serde_json::json;

use crate::admission::Operation;
use crate::error::RegistryError;
use crate::object::pod_status_patch::{Edited, PodStatusPatch};
use crate::object::precondition::uid_mismatch;
use crate::object::{Object, ObjectKey};
use crate::options::{DeleteOptions, Subresource, Write, WriteOptions};
use crate::placement::scheduled;
use crate::registry::Registry;

/// Maximum number of writes in flight. The store groups concurrent commands into one append.
const CONCURRENCY: usize = 128;

impl Registry {
    /// Runs independent writes concurrently, and returns the results in order. Each is a separate
    /// transaction, so one failure does not affect the others.
    pub async fn write_batch(
        &self,
        writes: Vec<Write>,
        fence: Option<Term>,
    ) -> Vec<Result<Arc<Object>, RegistryError>> {
        let writes = writes.into_iter().map(|write| Box::pin(self.write_one(write, fence)));
        futures::stream::iter(writes).buffered(CONCURRENCY).collect().await
    }

    async fn write_one(
        &self,
        write: Write,
        fence: Option<Term>,
    ) -> Result<Arc<Object>, RegistryError> {
        let options = WriteOptions { origin: fence.into(), ..WriteOptions::default() };
        match write {
            Write::Create(value) => self.create(value, &options).await,
            Write::UpdateStatus(value) => self.update_status(value, &options).await,
            Write::PodStatus { node, namespace, name, uid, status } => {
                let key = ObjectKey::new(&kinds::POD, &namespace, &name);
                self.write_status(&key, &node, &uid, &status, &options).await
            }
            Write::Bind { namespace, name, uid, revision, node } => {
                let key = ObjectKey::new(&kinds::POD, &namespace, &name);
                let options = WriteOptions { revision, ..options };
                self.bind(&key, &uid, &node, &options).await
            }
            Write::Delete { kind, namespace, name, options } => {
                let options = DeleteOptions { fence, skip_plugins: true, ..options };
                Ok(self.delete(kind, &namespace, &name, &options).await?.object)
            }
        }
    }

    async fn write_status(
        &self,
        key: &ObjectKey,
        node: &str,
        uid: &str,
        status: &[u8],
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        self.edit(key, Subresource::Status, options, &mut |old| {
            check_uid(key, old, uid)?;
            if old.field("spec.nodeName") != Some(node) {
                return Err(key.conflict(format!("pod is not assigned to node {node:?}")));
            }
            Ok(Some(Edited::PodStatusPatch(PodStatusPatch::read(key, status, old)?)))
        })
        .await
    }

    /// Binds a pod to a node. `uid` is a precondition unless it is empty.
    ///
    /// # Errors
    /// [`RegistryError::Conflict`] if the uid differs, or the pod is bound to another node or is
    /// terminating; and the usual write errors.
    pub async fn bind(
        &self,
        key: &ObjectKey,
        uid: &str,
        node: &str,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        if let Some(chain) =
            self.active_chain(Operation::Create, key, "binding", options.into()).await?
        {
            let binding = json!({
                "apiVersion": "v1", "kind": "Binding",
                "metadata": {"namespace": key.namespace, "name": key.name},
                "target": {"kind": "Node", "name": node},
            });
            Box::pin(chain.admit_action(&key.name, &binding)).await?;
        }
        self.edit(key, Subresource::Bind, options, &mut |old| {
            if !uid.is_empty() {
                check_uid(key, old, uid)?;
            }
            let old = old.typed::<Pod>()?;
            match pod::node_name(&old) {
                Some(at) if at == node => return Ok(None),
                Some(at) => {
                    return Err(key.conflict(format!("pod is already assigned to node \"{at}\"")));
                }
                None if pod::is_deleting(&old) => {
                    return Err(key.conflict("pod is being deleted, cannot be assigned to a node"));
                }
                None => {}
            }
            Ok(Some(Edited::PodStatusPatch(PodStatusPatch::new(
                &scheduled(&old),
                Some(node.to_owned()),
            )?)))
        })
        .await
    }
}

fn check_uid(key: &ObjectKey, object: &Object, uid: &str) -> Result<(), RegistryError> {
    if uid == object.uid() {
        return Ok(());
    }
    Err(key.conflict(uid_mismatch(uid, object.uid())))
}
