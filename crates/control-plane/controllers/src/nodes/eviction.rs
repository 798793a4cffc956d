//! Taint eviction controller: deletes pods that do not tolerate a NoExecute taint of their node.
//!
//! During an outage of the node it applies [`outage::decide`], and records the verdict in the pod's
//! `NodeUnavailable` condition. ReplicaSets, the node's agent and `quorate why` act on that condition.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Node, Pod, ReplicationController, Taint};
use quorate_objects::{kinds, pod};
use quorate_registry::{EventKind, EventType, Object, ObjectEvent, succession};

use super::mobility::{self, Mobility};
use super::outage::{self, Facts, Fault, Obstacle, Outage, Verdict};
use super::{disrupt, fencing, taints_of};
use crate::framework::context::{self, Context, key_of};
use crate::framework::{Controller, ControllerError, Key, Requeue};
use crate::workloads::replica_set::cannot_create;

/// How often the progress of a replacement is checked. A node that is shutting down waits for it.
const SHUTDOWN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const OUTAGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const HOSTNAME: &str = "kubernetes.io/hostname";

pub struct TaintEviction {
    context: Arc<Context>,
    configured_seconds: Option<u64>,
}

impl TaintEviction {
    /// For `configured_seconds`, see [`crate::LeaderOptions::default_unreachable_seconds`].
    #[must_use]
    pub fn new(context: Arc<Context>, configured_seconds: Option<u64>) -> Self {
        Self { context, configured_seconds }
    }

    fn verdict(&self, object: &Pod, node: &Node, outage: &Outage<'_>) -> Verdict {
        let mobility = mobility::of(&self.context, object);
        // Check for obstacles only once replacement has begun, so that the first verdict is not
        // delayed by a scan of the owner's pods.
        let replacing = mobility == Mobility::Replaceable && pod::is_being_replaced(object);
        let obstacle = replacing.then(|| self.obstacle(object)).flatten();
        let configured_seconds = self.configured_seconds;
        let fenced_after = fencing::replaced_after(&self.context, object, node);
        let awaited = succession::is_awaited(self.context.registry(), object);
        let facts =
            Facts { pod: object, mobility, obstacle, configured_seconds, fenced_after, awaited };
        outage::decide(outage, &facts)
    }

    fn obstacle(&self, object: &Pod) -> Option<Obstacle> {
        let context = &*self.context;
        if context::owner::<ReplicaSet>(context, object).is_some_and(|set| cannot_create(&*set))
            || context::owner::<ReplicationController>(context, object)
                .is_some_and(|set| cannot_create(&*set))
        {
            return Some(Obstacle::OldPod);
        }
        let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
        let siblings =
            context.owned_in::<Pod>(namespace, &pod::controller_of(&object.metadata)?.uid);
        let unschedulable = |sibling: &Arc<Pod>| {
            pod::is_active(sibling)
                && pod::condition(sibling, "PodScheduled").is_some_and(|c| c.status == "False")
        };
        let obstacle =
            if repels_beyond_node(object) { Obstacle::OldPod } else { Obstacle::Unschedulable };
        siblings.iter().any(unschedulable).then_some(obstacle)
    }

    fn pods_on(&self, node: &str) -> Vec<Arc<Object>> {
        self.context.registry().cache().pods_on(node)
    }
}

/// Whether the pod's required anti-affinity also excludes pods from nodes other than its own.
pub(super) fn repels_beyond_node(object: &Pod) -> bool {
    let anti = object.spec.as_ref().and_then(|s| s.affinity.as_ref()?.pod_anti_affinity.as_ref());
    let terms = anti.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    terms.into_iter().flatten().any(|term| term.topology_key != HOSTNAME)
}

/// Time until the pod is evicted, or `None` if never. `outage` is the taint that a verdict covers,
/// with its [`Verdict::evict_after`].
fn stays(
    object: &Pod,
    taints: &[Taint],
    outage: Option<(&Taint, Option<i64>)>,
    now: Timestamp,
) -> Option<Duration> {
    let executing = taints.iter().filter(|taint| taint.effect == "NoExecute");
    let left = executing.filter_map(|taint| {
        let seconds = match outage {
            Some((covered, seconds)) if covered == taint => seconds,
            _ => outage::tolerated_seconds(object, taint).unwrap_or(Some(0)),
        }?;
        let since = taint.time_added.as_ref().map_or(now, |t| t.0).as_second();
        // A taint from the future was written before the clock was set back.
        let passed = (now.as_second() - since).max(0);
        let left = seconds.saturating_sub(passed);
        Some(Duration::from_secs(u64::try_from(left).unwrap_or_default()))
    });
    left.min()
}

/// Returns the pod with the conditions that the verdict requires, or `None` if nothing changes.
fn marked(object: &Pod, verdict: Option<(Fault, &Verdict)>) -> Option<Pod> {
    if verdict.is_none() && pod::condition(object, pod::NODE_UNAVAILABLE).is_none() {
        return None;
    }
    let mut new = object.clone();
    if let Some((_, Verdict { reason, message, .. })) = verdict {
        pod::set_condition(&mut new, pod::NODE_UNAVAILABLE, "True", Some(reason), Some(message));
    } else if let Some(all) = new.status.as_mut().and_then(|status| status.conditions.as_mut()) {
        all.retain(|condition| condition.type_ != pod::NODE_UNAVAILABLE);
    }
    let unreachable = verdict.is_some_and(|(fault, _)| fault == Fault::Unreachable);
    if unreachable && pod::is_ready(object) {
        let message = Some("the pod was Ready when its node became unreachable");
        pod::set_condition(&mut new, "Ready", "False", Some(pod::NODE_LOST), message);
    } else if !unreachable && pod::is_presumed_unready(object) {
        // Restore Ready here: an agent whose session survived the outage has no change to report.
        pod::set_condition(&mut new, "Ready", "True", None, None);
    }
    (new.status != object.status).then_some(new)
}

fn executes(node: &Node) -> bool {
    taints_of(node).iter().any(|taint| taint.effect == "NoExecute")
}

fn is_marked(object: &Object) -> bool {
    object.mentions(pod::NODE_UNAVAILABLE)
}

#[async_trait]
impl Controller for TaintEviction {
    fn name(&self) -> &'static str {
        "taint-eviction"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if event.kind == EventKind::Deleted {
            return Vec::new();
        }
        if *object.kind == kinds::POD {
            let name = object.field("spec.nodeName").unwrap_or_default();
            let node = self.context.get::<Node>("", name);
            let matters = node.is_some_and(|node| executes(&node) || is_marked(object));
            return if matters { vec![key_of(object)] } else { Vec::new() };
        }
        if *object.kind != kinds::NODE {
            return Vec::new();
        }
        let all = self.context.get::<Node>("", object.name()).is_some_and(|node| executes(&node));
        let pods = self.pods_on(object.name());
        pods.iter().filter(|pod| all || is_marked(pod)).map(|pod| key_of(pod)).collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        let mut keys = Vec::new();
        for node in self.context.list::<Node>(None) {
            let all = executes(&node);
            let pods = self.pods_on(node.metadata.name.as_deref().unwrap_or_default());
            keys.extend(pods.iter().filter(|pod| all || is_marked(pod)).map(|pod| key_of(pod)));
        }
        keys
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(object) = self.context.find::<Pod>(key) else {
            return Ok(Requeue::Done);
        };
        let node = pod::node_name(&object).and_then(|name| self.context.get::<Node>("", name));
        let Some(node) = node else { return Ok(Requeue::Done) };
        let outage = Outage::of(&node).filter(|_| !pod::is_terminal(&object));
        let verdict = outage.map(|outage| (outage, self.verdict(&object, &node, &outage)));
        let covered = verdict.as_ref().map(|(outage, verdict)| (outage.taint, verdict.evict_after));
        let now = quorate_objects::time::timestamp();
        let left = stays(&object, taints_of(&node), covered, now);
        let left = left.filter(|_| pod::is_active(&object));
        if left.is_some_and(|left| left.is_zero()) {
            let (reason, text) = ("TaintManagerEviction", "Marking for deletion Pod");
            self.context.event(&*object, EventType::Normal, reason, text);
            let why = ("DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint");
            disrupt(&self.context, &object, None, why).await?;
            return Ok(Requeue::Done);
        }
        let verdict = verdict.as_ref().map(|(outage, verdict)| (outage.fault, verdict));
        if let Some(marked) = marked(&object, verdict) {
            self.context.update_status(&marked).await?;
        }
        let check = match verdict.filter(|_| pod::is_being_replaced(&object)) {
            Some((Fault::ShuttingDown, _)) => Some(SHUTDOWN_CHECK_INTERVAL),
            replacing => replacing.map(|_| OUTAGE_CHECK_INTERVAL),
        };
        Ok(left.into_iter().chain(check).min().map_or(Requeue::Done, Requeue::After))
    }
}

#[cfg(test)]
#[path = "eviction_test.rs"]
mod tests;
