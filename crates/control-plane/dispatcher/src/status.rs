//! Status writer: the leader stores the batches of pod and node status that an agent reports.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{NodeStatus, ObjectReference, PersistentVolume};
use quorate_objects::{kinds, storage};
use quorate_proto::v1;
use quorate_proto::v1::master_message::Message as ToAgent;
use quorate_registry::{
    DeleteOptions, EventRecord, EventType, Object, RegistryError, Write, WriteOptions,
};
use quorate_store::Term;
use tokio::sync::mpsc;
use tonic::Status;

use crate::registration::write_public_key;
use crate::table::Session;
use crate::{Shared, csi};

/// Source component of Events from nodes; Kubernetes tools expect this name.
const EVENT_SOURCE: &str = "kubelet";

/// Writes one session's status batches sequentially.
pub(crate) struct StatusWriter<'a> {
    shared: &'a Shared,
    session: &'a Session,
}

/// The ack that rejects a whole batch, so that the agent retries it.
pub(crate) fn refuse(batch: &v1::StatusBatch) -> v1::StatusAck {
    let retry_uids = batch.pods.iter().map(|pod| pod.uid.clone()).collect();
    v1::StatusAck { sequence: batch.sequence, retry_uids, refused: true, ..Default::default() }
}

impl<'a> StatusWriter<'a> {
    pub fn new(shared: &'a Shared, session: &'a Session) -> Self {
        Self { shared, session }
    }

    /// Writes and acknowledges batches until the session ends. Returns the reason why it ended.
    pub async fn run(self, mut batches: mpsc::Receiver<Box<v1::StatusBatch>>) -> Status {
        // The sender lives as long as the session's reader, which ends the session.
        while let Some(batch) = batches.recv().await {
            // An agent reports only to the leader whose assignments it has applied.
            self.shared.registry.heartbeats().record_sync(&self.session.node);
            let ready = self.shared.store.leadership().borrow().ready;
            let ack = match ready {
                Some(term) => Box::pin(self.write(*batch, term)).await,
                None => refuse(&batch),
            };
            if self.session.send(ToAgent::StatusAck(ack)).await.is_none() {
                break;
            }
        }
        self.session.reason()
    }

    async fn write(&self, batch: v1::StatusBatch, term: Term) -> v1::StatusAck {
        let mut retry_node_status =
            !self.write_node(&batch.node_status_json, &batch.public_key, term).await;
        if let Some(report) = &batch.csi {
            let write = csi::write_report(&self.shared.registry, &self.session.node, report, term);
            retry_node_status |= !write.await;
        }
        // Skip the status write for pods that are about to be removed.
        let (going, staying): (Vec<_>, Vec<_>) = batch
            .pods
            .iter()
            .partition(|pod| self.deleting(pod).is_some_and(|p| !needs_last_status(&p)));
        let mut retry_uids = self.write_pods(&staying, term).await;
        let deleted = staying.into_iter().filter(|pod| self.deleting(pod).is_some());
        let going = going.into_iter().chain(deleted).collect();
        retry_uids.extend(self.finalise(going, term).await);
        retry_uids.extend(self.release_volumes(&batch.removed_volumes, term).await);
        retry_uids.sort_unstable();
        retry_uids.dedup();
        for event in batch.events {
            self.shared.registry.events().record(self.event(event, term));
        }
        v1::StatusAck { sequence: batch.sequence, retry_uids, refused: false, retry_node_status }
    }

    /// Removes the data finalizer from PVs whose data the agent has deleted. Returns the UIDs to
    /// retry.
    async fn release_volumes(&self, removed: &[v1::RemovedVolume], term: Term) -> Vec<String> {
        let mut retry = Vec::new();
        let options = WriteOptions::fenced(term);
        for volume in removed {
            let ours = |object: &PersistentVolume| {
                let uid = object.metadata.uid.as_ref() == Some(&volume.uid);
                let data = storage::data_to_remove(object);
                uid && data.is_some_and(|data| data.node == self.session.node)
            };
            let change = |object: &mut PersistentVolume| {
                let doomed = ours(object);
                if doomed && let Some(finalizers) = &mut object.metadata.finalizers {
                    finalizers.retain(|one| one != storage::DATA_FINALIZER);
                }
                doomed
            };
            let kind = &kinds::PERSISTENT_VOLUME;
            match self.shared.registry.modify(kind, "", &volume.name, &options, change).await {
                Ok(_) | Err(RegistryError::NotFound { .. }) => {}
                Err(error) => {
                    tracing::warn!(volume = %volume.name, %error, "failed to remove PV finalizer");
                    retry.push(volume.uid.clone());
                }
            }
        }
        retry
    }

    fn event(&self, event: v1::PodEvent, term: Term) -> EventRecord {
        let filled = |text: String| Some(text).filter(|text| !text.is_empty());
        let mut others = [&kinds::SERVICE, &kinds::NETWORK_POLICY].into_iter();
        let other = others.find(|kind| kind.kind == event.kind);
        let cache = self.shared.registry.cache();
        let object = other.and_then(|kind| cache.get(kind, &event.namespace, &event.name));
        let kind = other.unwrap_or(&kinds::POD);
        EventRecord {
            object: ObjectReference {
                api_version: Some(kind.api_version()),
                kind: Some(kind.kind.to_owned()),
                namespace: filled(event.namespace),
                name: filled(event.name),
                uid: filled(object.map_or(event.uid, |object| object.uid().to_owned())),
                field_path: filled(event.field_path),
                ..ObjectReference::default()
            },
            event_type: if event.warning { EventType::Warning } else { EventType::Normal },
            reason: event.reason,
            message: event.message,
            component: EVENT_SOURCE.to_owned(),
            host: Some(self.session.node.clone()),
            fence: Some(term),
        }
    }

    /// Writes pod statuses. Returns the UIDs to retry.
    async fn write_pods(&self, pods: &[&v1::PodStatus], term: Term) -> Vec<String> {
        let mut sent = Vec::with_capacity(pods.len());
        let mut writes = Vec::with_capacity(pods.len());
        for pod in pods {
            if let Some(write) = status_write(&self.session.node, pod) {
                sent.push(*pod);
                writes.push(write);
            }
        }
        let results = self.shared.registry.write_batch(writes, Some(term)).await;
        let failed = sent.iter().zip(results).filter(|(pod, result)| !settled(pod, result));
        failed.map(|(pod, _)| pod.uid.clone()).collect()
    }

    /// Returns the cached pod if it is bound to this node, is being deleted, and is reported as
    /// terminated.
    fn deleting(&self, pod: &v1::PodStatus) -> Option<Arc<Object>> {
        let cache = self.shared.registry.cache();
        let object = cache.get(&kinds::POD, &pod.namespace, &pod.name)?;
        let own = object.field("spec.nodeName") == Some(self.session.node.as_str());
        let gone = pod.terminated && object.is_deleting() && object.uid() == pod.uid;
        (own && gone).then_some(object)
    }

    /// Completes the deletion of pods that have terminated on the node. Returns the UIDs to retry.
    async fn finalise(&self, sent: Vec<&v1::PodStatus>, term: Term) -> Vec<String> {
        let writes = sent.iter().map(|pod| removal(pod)).collect();
        let results = self.shared.registry.write_batch(writes, Some(term)).await;
        let failed = sent.iter().zip(results).filter(|(pod, result)| !settled(pod, result));
        failed.map(|(pod, _)| pod.uid.clone()).collect()
    }

    /// Writes the node's status and public key. Returns false if the agent should retry.
    async fn write_node(&self, json: &[u8], public_key: &str, term: Term) -> bool {
        if json.is_empty() {
            return true;
        }
        let name = &self.session.node;
        let status: NodeStatus = match serde_json::from_slice(json) {
            Ok(status) => status,
            Err(error) => {
                tracing::error!(%error, "failed to decode node status");
                return true;
            }
        };
        let write = async {
            write_public_key(&self.shared.registry, name, public_key, term).await?;
            self.shared.disks.write_status(&self.shared.registry, name, status, term).await
        };
        match Box::pin(write).await {
            Ok(is_complete) => is_complete,
            Err(RegistryError::NotFound { .. }) => true,
            Err(RegistryError::Invalid(invalid)) => {
                tracing::error!(%invalid, "rejected invalid node status");
                true
            }
            Err(error) => {
                tracing::warn!(%error, "failed to write node status");
                false
            }
        }
    }
}

/// Whether the pod stays after its deletion, or has data. Its last status then tells its successor that
/// it has stopped, and was not force-deleted. Watchers also need the outcome of a pod that runs once.
fn needs_last_status(object: &Object) -> bool {
    object.mentions("claimName")
        || object.mentions("nfs")
        || matches!(object.field("spec.restartPolicy"), Some("Never" | "OnFailure"))
        || object.meta.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty())
}

fn status_write(node: &str, pod: &v1::PodStatus) -> Option<Write> {
    (!pod.status_json.is_empty()).then(|| Write::PodStatus {
        node: node.to_owned(),
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        uid: pod.uid.clone(),
        status: pod.status_json.clone(),
    })
}

fn removal(pod: &v1::PodStatus) -> Write {
    let options = DeleteOptions {
        uid: Some(pod.uid.clone()),
        grace_seconds: Some(0),
        ..DeleteOptions::default()
    };
    Write::Delete {
        kind: &kinds::POD,
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        options,
    }
}

/// Whether the write needs no retry. A pod that was deleted or replaced by another with the same
/// name needs no status, and an invalid status would be rejected again.
fn settled(pod: &v1::PodStatus, result: &Result<Arc<Object>, RegistryError>) -> bool {
    match result {
        Ok(_) | Err(RegistryError::NotFound { .. } | RegistryError::Conflict { .. }) => true,
        Err(RegistryError::Invalid(invalid)) => {
            tracing::error!(pod = %pod.name, %invalid, "rejected invalid pod status");
            true
        }
        Err(error) => {
            tracing::warn!(pod = %pod.name, %error, "failed to write pod status");
            false
        }
    }
}

#[cfg(test)]
#[path = "status_test.rs"]
mod tests;
