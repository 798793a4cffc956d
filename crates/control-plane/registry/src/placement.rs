//! Create-time scheduling: asks the scheduler for a node before a new pod is stored, which saves
//! the second write that binding would need. A follower's `client` asks the leader's `server`.

mod client;
mod server;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use parking_lot::RwLock;
use quorate_objects::{Decoded, Kind, Typed as _, kinds, pod};
use quorate_store::Term;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::error::RegistryError;
use crate::options::WriteOptions;
use crate::registry::Registry;
use crate::txn::{Outcome, TxnBuilder};

/// Pods that can wait for a placement. Further pods are written without a node and go through the
/// scheduler's regular queue.
const QUEUE_CAPACITY: usize = 1024;
/// How long a create waits for the scheduler before writing the pod without a node.
const PLACEMENT_TIMEOUT: Duration = Duration::from_millis(500);
/// A follower's placement is valid only while this key is unchanged. The leader writes it before it
/// releases unused capacity, so that a late write cannot overcommit the node.
const GUARD_KEY: Bytes = Bytes::from_static(b"\0quorate/placements");

/// The leader's reply to a follower.
#[derive(Serialize, Deserialize)]
struct Reply {
    /// The revision of [`GUARD_KEY`].
    guard: u64,
    /// For each pod of the request, its node and the scheduler's term.
    placed: Vec<Option<(String, Term)>>,
}

/// Starts the tasks "placement server" and "placement client", which exit on `cancel`. Without them,
/// followers store pods unbound.
pub(crate) fn start(registry: &Registry, cancel: &CancellationToken) {
    let (sender, calls) = mpsc::channel(server::MAX_QUEUED_CALLS);
    registry.inner.responder.placements.get_or_init(|| sender);
    tokio::spawn(cancel.clone().run_until_cancelled_owned(server::run(registry.clone(), calls)));
    tokio::spawn(cancel.clone().run_until_cancelled_owned(client::run(registry.clone())));
}

/// An unbound pod that is about to be created.
pub struct NewPod {
    /// The pod as it will be stored, except for its node.
    pub pod: Arc<Pod>,
    /// Receives the placement. If it is dropped, the pod is written without a node.
    pub answer: oneshot::Sender<Placement>,
}

/// The scheduler's decision for a new pod.
pub struct Placement {
    pub node: String,
    /// The scheduler's term. If it has ended, the pod is written without a node.
    pub fence: Term,
    /// Receives whether the pod was written; dropped if the outcome is unknown.
    pub written: oneshot::Sender<bool>,
    /// On a follower, the revision of the key with which the leader revokes placements.
    pub guard: Option<u64>,
}

impl Placement {
    /// Makes the transaction fail if the placement has been revoked.
    pub(crate) fn add_to(&self, txn: &mut TxnBuilder) {
        if let Some(revision) = self.guard {
            txn.expect(GUARD_KEY, revision);
        }
    }

    /// Reports to the scheduler whether the pod was written.
    pub(crate) fn report_outcome<T>(self, written: &Result<(Outcome, T), RegistryError>) {
        let written = match written {
            Ok((outcome, _)) => matches!(outcome, Outcome::Done(_)),
            Err(RegistryError::OutcomeUnknown(_) | RegistryError::Internal(_)) => return,
            Err(_) => false,
        };
        // The scheduler may have stopped.
        let _ = self.written.send(written);
    }
}

/// A queue of new pods, which is open while its receiver exists.
#[derive(Default)]
struct PodQueue(RwLock<Option<mpsc::Sender<NewPod>>>);

impl PodQueue {
    fn open(&self) -> mpsc::Receiver<NewPod> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        *self.0.write() = Some(sender);
        receiver
    }

    fn is_open(&self) -> bool {
        self.0.read().as_ref().is_some_and(|decider| !decider.is_closed())
    }

    async fn ask(&self, pod: Arc<Pod>) -> Option<Placement> {
        let decider = self.0.read().clone()?;
        let (answer, answered) = oneshot::channel();
        decider.try_send(NewPod { pod, answer }).ok()?;
        tokio::time::timeout(PLACEMENT_TIMEOUT, answered).await.ok()?.ok()
    }
}

/// The channel to the scheduler, on this master or on the leader.
#[derive(Default)]
pub(crate) struct PlacementChannel {
    local: PodQueue,
    remote: PodQueue,
}

impl PlacementChannel {
    /// Whether a scheduler can be asked.
    pub(crate) fn is_open(&self) -> bool {
        self.local.is_open() || self.remote.is_open()
    }

    /// Replaces the channel; the caller receives all new pods from now on.
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<NewPod> {
        self.local.open()
    }

    /// Binds a new pod before it is written, if the scheduler finds a node. `pod` is the decoded
    /// form of `value`, and both are updated.
    pub(crate) async fn place(
        &self,
        value: &mut Value,
        pod: &mut Arc<Pod>,
        options: &WriteOptions,
    ) -> Option<Placement> {
        if pod::node_name(pod).is_some() || options.dry_run {
            return None;
        }
        let queue = if self.local.is_open() { &self.local } else { &self.remote };
        let placement = queue.ask(Arc::clone(pod)).await?;
        if options.origin.fence().is_some_and(|fence| fence != placement.fence) {
            // The scheduler's and the writer's terms differ, so one of them has ended.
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

/// The object as a pod, if it is one. Reuses `decoded` if given.
pub(crate) fn as_pod(kind: &Kind, value: &Value, decoded: Option<Decoded>) -> Option<Arc<Pod>> {
    match decoded {
        _ if *kind != kinds::POD => None,
        Some(decoded) => decoded.downcast().ok(),
        None => Pod::from_value(value).ok().map(Arc::new),
    }
}

/// The pod's status with `PodScheduled=True`.
pub(crate) fn scheduled(pod: &Pod) -> PodStatus {
    let mut bound = Pod { status: pod.status.clone(), ..Pod::default() };
    pod::set_condition(&mut bound, "PodScheduled", "True", None, None);
    bound.status.unwrap_or_default()
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
