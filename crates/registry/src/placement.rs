//! Create-time scheduling: asks the scheduler for a node before a new pod is stored, which saves
//! the second write that binding would need.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use parking_lot::RwLock;
use quorate_objects::{Decoded, Kind, Typed as _, kinds, pod};
use quorate_store::Term;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use crate::error::RegistryError;
use crate::options::WriteOptions;
use crate::txn::Outcome;

/// Pods that can wait for a placement. Further pods are written without a node and go through the
/// scheduler's regular queue.
const QUEUE_CAPACITY: usize = 1024;
/// How long a create waits for the scheduler before writing the pod without a node.
const PLACEMENT_TIMEOUT: Duration = Duration::from_millis(500);

/// A pod that is about to be created, and is bound nowhere.
pub struct NewPod {
    /// As it will be written, but for its node.
    pub pod: Arc<Pod>,
    /// For its node. Dropped, the pod is written without one.
    pub answer: oneshot::Sender<Placement>,
}

/// Where a new pod goes.
pub struct Placement {
    /// The node.
    pub node: String,
    /// The term of who has decided that: once it is over, the pod is written without a node.
    pub fence: Term,
    /// Told whether the pod was written; dropped when nobody knows.
    pub written: oneshot::Sender<bool>,
}

impl Placement {
    /// Reports to the scheduler whether the pod was written.
    pub(crate) fn report_outcome<T>(self, written: &Result<(Outcome, T), RegistryError>) {
        let written = match written {
            Ok((outcome, _)) => matches!(outcome, Outcome::Done(_)),
            Err(RegistryError::OutcomeUnknown(_) | RegistryError::Internal(_)) => return,
            Err(_) => false,
        };
        // Whoever has decided may have ended.
        let _ = self.written.send(written);
    }
}

/// The channel to the scheduler, if one runs on this master.
#[derive(Default)]
pub(crate) struct PlacementChannel(RwLock<Option<mpsc::Sender<NewPod>>>);

impl PlacementChannel {
    async fn ask(&self, pod: &Arc<Pod>) -> Option<Placement> {
        let decider = self.0.read().clone()?;
        let (answer, answered) = oneshot::channel();
        decider.try_send(NewPod { pod: Arc::clone(pod), answer }).ok()?;
        tokio::time::timeout(PLACEMENT_TIMEOUT, answered).await.ok()?.ok()
    }

    /// Replaces the channel; the caller receives all new pods from now on.
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<NewPod> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        *self.0.write() = Some(sender);
        receiver
    }

    /// Binds a new pod before it is written, if somebody says where. `pod` is `value`, before and
    /// after.
    pub(crate) async fn place(
        &self,
        value: &mut Value,
        pod: &mut Arc<Pod>,
        options: &WriteOptions,
    ) -> Option<Placement> {
        if pod::node_name(pod).is_some() || options.dry_run {
            return None;
        }
        let placement = self.ask(pod).await?;
        if options.origin.fence().is_some_and(|fence| fence != placement.fence) {
            // Either its term is over or the writer's.
            let _ = placement.written.send(false);
            return None;
        }
        let status = scheduled(pod);
        value["status"] = serde_json::to_value(&status).ok()?;
        value["spec"]["nodeName"] = placement.node.as_str().into();
        let pod = Arc::make_mut(pod);
        pod.status = Some(status);
        pod.spec.get_or_insert_default().node_name = Some(placement.node.clone());
        Some(placement)
    }
}

/// The object as a pod, if it is one; `decoded`: if that has been done.
pub(crate) fn as_pod(kind: &Kind, value: &Value, decoded: Option<Decoded>) -> Option<Arc<Pod>> {
    match decoded {
        _ if *kind != kinds::POD => None,
        Some(decoded) => decoded.downcast().ok(),
        None => Pod::from_value(value).ok().map(Arc::new),
    }
}

/// The status of a pod that is bound now.
pub(crate) fn scheduled(pod: &Pod) -> PodStatus {
    let mut bound = Pod { status: pod.status.clone(), ..Pod::default() };
    pod::set_condition(&mut bound, "PodScheduled", "True", None, None);
    bound.status.unwrap_or_default()
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
