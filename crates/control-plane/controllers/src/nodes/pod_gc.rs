//! Pod garbage collector: force-deletes pods whose node was deleted, and terminating pods whose
//! node is out of service or has been unreachable for too long. It also deletes the oldest
//! terminated pods when there are too many.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use parking_lot::Mutex;
use quorate_objects::{kinds, node, pod};
use quorate_registry::{EventKind, Object, ObjectEvent, Propagation, succession};

use super::disrupt;
use crate::framework::{
    Context, Controller, ControllerError, Key, Requeue, controller_key, key_of,
};
use crate::workloads::pod_control::BURST;

/// How many terminated pods are kept for inspection (Kubernetes' default).
const MAX_TERMINATED_PODS: usize = 12_500;

/// Deletes the pods that no agent will clean up.
pub struct PodCollector {
    context: Arc<Context>,
    force_delete_after: Duration,
    missing_node_grace: Duration,
    /// When each node that pods are bound to was first found missing.
    missing: Mutex<HashMap<String, Instant>>,
    silent: UnreachableSince,
    ended_kept: usize,
}

/// When this leader first saw each node as unreachable, on the monotonic clock. The timestamp in
/// the Ready condition comes from a wall clock that may jump, so it only identifies the outage.
#[derive(Default)]
struct UnreachableSince(Mutex<HashMap<String, (Timestamp, Instant)>>);

impl UnreachableSince {
    /// How long the node has been unreachable. `since` is the transition time of its Ready
    /// condition.
    fn of(&self, node: &str, since: Timestamp, now: Instant) -> Duration {
        let mut nodes = self.0.lock();
        let seen = nodes.entry(node.to_owned()).or_insert((since, now));
        if seen.0 != since {
            *seen = (since, now);
        }
        now.saturating_duration_since(seen.1)
    }
}

impl PodCollector {
    /// For the durations, see [`crate::LeaderOptions`].
    #[must_use]
    pub fn new(
        context: Arc<Context>,
        force_delete_after: Duration,
        missing_node_grace: Duration,
    ) -> Self {
        Self {
            context,
            force_delete_after,
            missing_node_grace,
            missing: Mutex::default(),
            silent: UnreachableSince::default(),
            ended_kept: MAX_TERMINATED_PODS,
        }
    }

    /// Deletes terminated pods beyond the retention limit, oldest first.
    async fn remove_ended(&self) -> Result<Requeue, ControllerError> {
        let mut ended = self.context.registry().cache().list(&kinds::POD, None);
        ended.retain(|pod| has_ended(pod));
        ended.sort_by_key(|pod| pod.meta.creation_timestamp.as_ref().map(|time| time.0));
        let surplus = ended.len().saturating_sub(self.ended_kept);
        ended.truncate(surplus.min(BURST));
        let results = join_all(ended.iter().map(|pod| {
            self.context.delete(&kinds::POD, &pod.meta, Some(0), Propagation::Background)
        }))
        .await;
        results.into_iter().collect::<Result<(), _>>()?;
        Ok(if surplus > BURST { Requeue::After(Duration::ZERO) } else { Requeue::Done })
    }

    /// Time until the pod is force-deleted, or `None` if its agent is responsible for it.
    fn wait(&self, object: &Pod) -> Option<Duration> {
        let name = pod::node_name(object)?;
        let Some(node) = self.context.get::<Node>("", name) else {
            let since = *self.missing.lock().entry(name.to_owned()).or_insert_with(Instant::now);
            return Some(self.missing_node_grace.saturating_sub(since.elapsed()));
        };
        self.missing.lock().remove(name);
        if !pod::is_deleting(object) {
            return None;
        }
        // An administrator has confirmed that nothing runs on the node.
        if node::is_out_of_service(&node) {
            return Some(Duration::ZERO);
        }
        // A StatefulSet pod's containers may still run, and its identity must never exist twice.
        // The pod keeps its name until its agent or an administrator confirms that it has stopped.
        // So does one whose successor would write to the same data.
        if controller_key(&kinds::STATEFUL_SET, &object.metadata).is_some()
            || succession::is_awaited(self.context.registry(), object)
        {
            return None;
        }
        let ready = node::condition(&node, node::READY)
            .filter(|condition| condition.status == "Unknown")?;
        let since = ready.last_transition_time.as_ref()?.0;
        let silent = self.silent.of(name, since, Instant::now());
        Some(self.force_delete_after.saturating_sub(silent))
    }
}

/// Agents handle all other pods. In a large cluster, reconciling each of those would cost more than all
/// of a new leader's other work.
fn concerns(pod: &Object, node_exists: impl Fn(&str) -> bool) -> bool {
    let node = pod.field("spec.nodeName").filter(|node| !node.is_empty());
    node.is_some_and(|node| pod.is_deleting() || !node_exists(node))
}

fn has_ended(pod: &Object) -> bool {
    matches!(pod.field("status.phase"), Some("Succeeded" | "Failed")) && !pod.is_deleting()
}

/// The key that stands for all terminated pods.
fn all_ended() -> Key {
    Key::new(&kinds::POD, "", "*")
}

#[async_trait]
impl Controller for PodCollector {
    fn name(&self) -> &'static str {
        "pod-collector"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::NODE {
            let pods = self.context.registry().cache().pods_on(object.name());
            return pods.iter().map(|pod| key_of(pod)).collect();
        }
        let exists =
            |node: &str| self.context.registry().cache().get(&kinds::NODE, "", node).is_some();
        if *object.kind == kinds::POD
            && event.kind != EventKind::Deleted
            && concerns(object, exists)
        {
            return vec![key_of(object)];
        }
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        let cache = self.context.registry().cache();
        let nodes = cache.list(&kinds::NODE, None);
        let nodes: HashSet<&str> = nodes.iter().map(|node| node.name()).collect();
        let is_awaited = |name: &str| !nodes.contains(name) && !cache.pods_on(name).is_empty();
        self.missing.lock().retain(|name, _| is_awaited(name));
        self.silent.0.lock().retain(|name, _| nodes.contains(name.as_str()));
        let pods = cache.list(&kinds::POD, None);
        let too_many = pods.iter().filter(|pod| has_ended(pod)).count() > self.ended_kept;
        let concerned = pods.iter().filter(|pod| concerns(pod, |node| nodes.contains(node)));
        concerned.map(|pod| key_of(pod)).chain(too_many.then(all_ended)).collect()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        if *key == all_ended() {
            return self.remove_ended().await;
        }
        let Some(object) = self.context.find::<Pod>(key) else {
            return Ok(Requeue::Done);
        };
        match self.wait(&object) {
            None => Ok(Requeue::Done),
            Some(wait) if wait.is_zero() => {
                tracing::info!(pod = %key, "force-deleting pod of a deleted or unreachable node");
                let why = ("DeletionByPodGC", "PodGC: node no longer exists or is unreachable");
                disrupt(&self.context, &object, Some(0), why).await?;
                Ok(Requeue::Done)
            }
            Some(wait) => Ok(Requeue::After(wait)),
        }
    }
}

#[cfg(test)]
#[path = "pod_gc_test.rs"]
mod tests;
