//! Node lifecycle controller: sets each node's Ready condition and taints from its agent's
//! heartbeats, which masters keep in memory only. It also rate-limits evictions, and transfers
//! leadership when another master can reach more nodes.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use quorate_objects::node::{self, RUNTIME_READY, UNREACHABLE};
use quorate_objects::{kinds, pod_network, time};
use quorate_registry::{EventKind, EventType, Heartbeats, ObjectEvent};
use quorate_store::MemberId;

use super::health::{NodeHealth, condition, most_isolated, taints, with_sync};
use crate::framework::context::{Context, key_of};
use crate::framework::controller::{Controller, Requeue};
use crate::framework::error::ControllerError;
use crate::framework::queue::Key;

/// With at least this many nodes, and more than [`MASS_OUTAGE_PERCENT`] of them unreachable, the
/// masters' own network is the likely fault, and no pod is evicted.
const MASS_OUTAGE_MIN_NODES: usize = 3;
const MASS_OUTAGE_PERCENT: usize = 55;
/// Eviction rate limit: per [`EVICTION_WINDOW`], pods are evicted from at most this many nodes, or
/// [`EVICTION_LIMIT_PERCENT`] of all nodes if that is more. This slows a cascading failure without
/// delaying recovery from a few dead nodes.
const EVICTION_LIMIT_NODES: usize = 3;
const EVICTION_LIMIT_PERCENT: usize = 10;
const EVICTION_WINDOW: SignedDuration = SignedDuration::from_secs(10);
/// How many times per grace period nodes are checked.
const CHECKS_PER_GRACE: u32 = 8;
/// A node whose heartbeats reach only other masters gets no new pods after this many grace periods.
/// By then, a leader that most nodes cannot reach has transferred leadership.
const UNSCHEDULABLE_AFTER_PERIODS: u32 = 3;
/// How many grace periods nodes must reach only other masters before leadership is transferred: the
/// first value if most nodes are affected, the second if any is. The second is much longer because
/// every leader change has a small cost for all nodes.
const TRANSFER_PERIODS_MOST_NODES: u32 = 1;
const TRANSFER_PERIODS_ANY_NODE: u32 = 14;

/// Time since a node's last heartbeat, minus the extra grace for its recent stalls.
/// [`Duration::MAX`] if there was no heartbeat.
#[derive(Clone, Copy, Debug)]
struct HeartbeatAge {
    /// Age of the last heartbeat that this master received.
    here: Duration,
    /// Age of the last heartbeat that any master received.
    anywhere: Duration,
    /// How long this master has been the leader and known the node. Earlier missed heartbeats do
    /// not count.
    known: Duration,
}

impl HeartbeatAge {
    /// How long the node has been unreachable from this leader.
    fn silent_here(self) -> Duration {
        self.here.min(self.known)
    }

    /// How long the node has been unreachable from all masters.
    fn silent(self) -> Duration {
        self.anywhere.min(self.known)
    }
}

/// The result of the last query to the other masters.
struct PeerReport {
    /// When the replies arrived.
    at: Instant,
    /// The nodes that are unreachable from this master, each with the time since which only other
    /// masters reach it, or `None` if no master does.
    silent: HashMap<String, Option<Instant>>,
}

/// Cluster-wide conditions that suspend the reaction to a fault.
#[derive(Clone, Copy, Debug)]
struct ClusterHealth {
    most_unreachable: bool,
    eviction_limit_reached: bool,
    /// Avoiding isolated nodes would leave too few, and the fault is unlikely to be theirs.
    most_isolated: bool,
}

/// Whether so many nodes are unreachable that no pod is evicted.
pub(super) fn is_mass_outage(unreachable: usize, nodes: usize) -> bool {
    nodes >= MASS_OUTAGE_MIN_NODES && unreachable * 100 > nodes * MASS_OUTAGE_PERCENT
}

/// Whether the eviction rate limit is reached, so that the next node's evictions must wait.
fn eviction_limit_reached(nodes: &[Arc<Node>], now: Timestamp) -> bool {
    let recent = nodes.iter().filter(|node| {
        let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let mut ours = taints.filter(|t| t.key == UNREACHABLE && t.effect == "NoExecute");
        // A future timestamp was written before the clock was set back.
        let recent = |at: Timestamp| now.duration_since(at).abs() < EVICTION_WINDOW;
        ours.any(|t| t.time_added.as_ref().is_some_and(|at| recent(at.0)))
    });
    recent.count() >= EVICTION_LIMIT_NODES.max(nodes.len() * EVICTION_LIMIT_PERCENT / 100)
}

/// Maintains each node's Ready condition and the taints that follow from it.
pub struct NodeLifecycle {
    context: Arc<Context>,
    heartbeats: Arc<Heartbeats>,
    grace: Duration,
    /// When this master became the leader. Every node gets a full grace period from then.
    begun: Instant,
    /// When each node without any heartbeat was first seen, so that a new Node also gets a full
    /// grace period.
    first_seen: Mutex<HashMap<String, Instant>>,
    asked: tokio::sync::Mutex<PeerReport>,
    /// The last evaluation that deferred evictions, with its time.
    deferring: Mutex<Option<(Instant, ClusterHealth)>>,
}

impl NodeLifecycle {
    /// Every node starts with a full grace period.
    #[must_use]
    pub fn new(context: Arc<Context>, grace: Duration) -> Self {
        let heartbeats = context.registry().heartbeats();
        let (begun, first_seen) = (Instant::now(), Mutex::default());
        let asked = tokio::sync::Mutex::new(PeerReport { at: begun, silent: HashMap::new() });
        Self { context, heartbeats, grace, begun, first_seen, asked, deferring: Mutex::default() }
    }

    /// How often nodes are checked.
    fn monitor_period(&self) -> Duration {
        self.grace / CHECKS_PER_GRACE
    }

    /// Asks the other masters for their heartbeats. If they still reach a node that this master
    /// cannot, the fault is in the network path and not in the node.
    async fn query_peers(&self, node: &str) {
        let mut asked = self.asked.lock().await;
        if asked.at.elapsed() < self.monitor_period() && asked.silent.contains_key(node) {
            return;
        }
        // Ask about all nodes, because a successor must reach more of them than this leader.
        let names: Vec<String> =
            self.context.keys(&kinds::NODE).into_iter().map(|key| key.name).collect();
        let registry = self.context.registry();
        // Evaluate both sides as of the time of the query. Otherwise a node that dies during the
        // query would look reachable to the peers but not to this master.
        let asking = Instant::now();
        let heard =
            registry.query_peer_heartbeats(names.clone(), self.grace, self.monitor_period()).await;
        let now = Instant::now();
        let mut silent = HashMap::new();
        for name in &names {
            let heartbeat_age = self.heartbeat_age(name, asking);
            if heartbeat_age.silent_here() >= self.grace {
                let before = asked.silent.get(name).copied().flatten();
                let since = (heartbeat_age.silent() < self.grace).then(|| before.unwrap_or(now));
                silent.insert(name.clone(), since);
            }
        }
        let long = |since: &Option<Instant>| since.map(|at| now.saturating_duration_since(at));
        let long: Vec<_> = silent.values().map(long).collect();
        let successor = successor(names.len(), &long, self.grace, heard);
        if successor.is_some() {
            // Reset the timers, so that a failed transfer is retried only after the same delay.
            silent.values_mut().flatten().for_each(|since| *since = now);
        }
        *asked = PeerReport { at: now, silent };
        // Release the lock, so that other nodes are reconciled during the transfer.
        drop(asked);
        if let Some(to) = successor {
            self.transfer_leadership(to).await;
        }
    }

    async fn transfer_leadership(&self, to: MemberId) {
        tracing::warn!(to, "transferring leadership to a master that can reach more nodes");
        if let Err(error) = self.context.registry().transfer_leadership(to).await {
            tracing::warn!(%error, "failed to transfer leadership");
        }
    }

    fn heartbeat_age(&self, node: &str, now: Instant) -> HeartbeatAge {
        let ago = |at: Instant| now.saturating_duration_since(at);
        let (here, last) = (self.heartbeats.last_here(node), self.heartbeats.last(node));
        let known = if last.is_some() { self.begun } else { self.first_seen(node, now) };
        let extra = self.heartbeats.extra_grace(node, self.grace, now);
        let age = |at| ago(at).saturating_sub(extra);
        HeartbeatAge {
            here: here.map_or(Duration::MAX, age),
            anywhere: last.map_or(Duration::MAX, age),
            known: ago(known),
        }
    }

    fn first_seen(&self, node: &str, now: Instant) -> Instant {
        *self.first_seen.lock().entry(node.to_owned()).or_insert(now)
    }

    fn most_unreachable(&self, nodes: &[Arc<Node>], now: Instant) -> bool {
        let silent = nodes
            .iter()
            .filter(|node| {
                let name = node.metadata.name.as_deref().unwrap_or_default();
                self.heartbeat_age(name, now).silent() >= self.grace
            })
            .count();
        is_mass_outage(silent, nodes.len())
    }

    fn verdict(
        &self,
        node: &Node,
        situation: impl Fn() -> ClusterHealth,
        now: Instant,
    ) -> NodeHealth {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let health = classify(node, self.heartbeat_age(name, now), self.grace, &situation);
        let unsynced = self.heartbeats.unsynced_since(name);
        let unsynced = unsynced.map(|at| now.saturating_duration_since(at.max(self.begun)));
        match with_sync(node, health, unsynced) {
            NodeHealth::Ready
                if pod_network::reports_isolation(node) && !situation().most_isolated =>
            {
                NodeHealth::Isolated
            }
            other => other,
        }
    }

    fn situation(&self, nodes: &[Arc<Node>], now: Instant) -> ClusterHealth {
        ClusterHealth {
            most_unreachable: self.most_unreachable(nodes, now),
            eviction_limit_reached: eviction_limit_reached(nodes, time::timestamp()),
            most_isolated: most_isolated(nodes),
        }
    }

    /// The situation for one node's verdict. One that defers evictions is reused for a monitor period, so
    /// that the outage of thousands of nodes does not scan all nodes for each. One that allows them never is.
    fn current_situation(&self, now: Instant) -> ClusterHealth {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < self.monitor_period();
        if let Some((_, situation)) = self.deferring.lock().filter(|(at, _)| is_recent(*at)) {
            return situation;
        }
        let situation = self.situation(&self.context.list::<Node>(None), now);
        if situation.most_unreachable || situation.eviction_limit_reached {
            *self.deferring.lock() = Some((now, situation));
        }
        situation
    }
}

/// Classifies a node by its heartbeats. `situation` scans all nodes, so it is called only if this
/// node is unreachable.
fn classify(
    node: &Node,
    heartbeat_age: HeartbeatAge,
    grace: Duration,
    situation: impl FnOnce() -> ClusterHealth,
) -> NodeHealth {
    let works = node::condition(node, RUNTIME_READY).is_none_or(|c| c.status != "False");
    let as_reported = match (works, node::is_shutting_down(node)) {
        (true, _) => NodeHealth::Ready,
        (false, true) => NodeHealth::ShuttingDown,
        (false, false) => NodeHealth::RuntimeDown,
    };
    if heartbeat_age.here < grace {
        return as_reported;
    }
    let already = node::is_lost(node);
    if heartbeat_age.silent() >= grace {
        let situation = situation();
        let wait = situation.most_unreachable || (situation.eviction_limit_reached && !already);
        return if wait { NodeHealth::EvictionDeferred } else { NodeHealth::Unreachable };
    }
    // Either only other masters reach the node, or a new leader's grace period is still running.
    // Neither may make the node Ready again, or the scheduler would send it pods.
    let is_unknown = node::condition(node, node::READY).is_some_and(|c| c.status == "Unknown");
    if is_unknown && already && heartbeat_age.anywhere >= grace {
        return NodeHealth::Unreachable;
    }
    if is_unknown || heartbeat_age.silent_here() >= UNSCHEDULABLE_AFTER_PERIODS * grace {
        return NodeHealth::UnreachableFromLeader;
    }
    as_reported
}

/// The master to transfer leadership to, if one reaches more nodes. Only the leader can send
/// assignments to nodes.
/// - `silent`: for each node that is unreachable from here, how long only other masters have
///   reached it; `None` if none does.
/// - `heard`: how many nodes each other master reaches.
fn successor(
    nodes: usize,
    silent: &[Option<Duration>],
    grace: Duration,
    heard: Vec<(MemberId, usize)>,
) -> Option<MemberId> {
    // Ignore short differences: a recovering node may reach the other masters slightly earlier.
    let deaf_to = |periods: u32| {
        silent.iter().filter(|long| long.is_none_or(|long| long >= periods * grace)).count()
    };
    let most = deaf_to(TRANSFER_PERIODS_MOST_NODES);
    let deaf_to = if most * 2 > nodes { most } else { deaf_to(TRANSFER_PERIODS_ANY_NODE) };
    let (to, hears) = heard.into_iter().max_by_key(|(_, hears)| *hears)?;
    (hears + deaf_to > nodes).then_some(to)
}

#[async_trait]
impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        "node-lifecycle"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = event.object.as_ref().filter(|o| *o.kind == kinds::NODE) else {
            return Vec::new();
        };
        if event.kind == EventKind::Deleted {
            self.first_seen.lock().remove(object.name());
        }
        vec![key_of(object)]
    }

    /// Runs several times a second, so returns only the nodes that need a write. Periodically adds
    /// one unreachable node, to trigger a query of the other masters before their last answer goes
    /// stale.
    fn all_keys(&self) -> Vec<Key> {
        let nodes = self.context.list::<Node>(None);
        let now = Instant::now();
        let situation = OnceCell::new();
        let situation = || *situation.get_or_init(|| self.situation(&nodes, now));
        // If the lock is held, a query is already in flight.
        let mut ask = self.asked.try_lock().is_ok_and(|asked| asked.at.elapsed() >= self.grace / 2);
        let due = nodes.iter().filter_map(|node| {
            let name = node.metadata.name.clone()?;
            let asks = ask && self.heartbeat_age(&name, now).silent_here() >= self.grace;
            ask &= !asks;
            let verdict = self.verdict(node, situation, now);
            (asks || condition(node, verdict).is_some() || taints(node, verdict).is_some())
                .then(|| Key { kind: &kinds::NODE, namespace: String::new(), name })
        });
        due.collect()
    }

    fn interval(&self) -> Option<Duration> {
        Some(self.monitor_period())
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(node) = self.context.get::<Node>("", &key.name) else {
            return Ok(Requeue::Done);
        };
        if self.heartbeat_age(&key.name, Instant::now()).silent_here() >= self.grace {
            self.query_peers(&key.name).await;
        }
        let now = Instant::now();
        let verdict = self.verdict(&node, || self.current_situation(now), now);
        let mut node = Node::clone(&node);
        if let Some(condition) = condition(&node, verdict) {
            let ready = condition.status == "True";
            let word = match verdict {
                NodeHealth::Ready | NodeHealth::Isolated => "ready",
                NodeHealth::Syncing | NodeHealth::SyncFailed => {
                    "NotReady: its agent has not applied its assignments"
                }
                NodeHealth::RuntimeDown => "not ready: its container runtime is not responding",
                NodeHealth::ShuttingDown => "NotReady: it is shutting down",
                NodeHealth::Unreachable | NodeHealth::EvictionDeferred => {
                    "NotReady: its agent is unreachable"
                }
                NodeHealth::UnreachableFromLeader => {
                    "NotReady: its agent reaches other masters, but not the leader"
                }
            };
            let status = node.status.get_or_insert_default();
            let conditions = status.conditions.get_or_insert_default();
            conditions.retain(|old| old.type_ != condition.type_);
            conditions.push(condition);
            node = Node::clone(&*self.context.update_status(&node).await?.typed::<Node>()?);
            let (type_, reason) = if ready {
                (EventType::Normal, "NodeReady")
            } else {
                (EventType::Warning, "NodeNotReady")
            };
            let message = format!("Node {} status is now: {word}", key.name);
            self.context.event(&node, type_, reason, &message);
            tracing::info!(node = key.name, ?verdict, status = word, "node status changed");
        }
        if let Some(taints) = taints(&node, verdict) {
            node.spec.get_or_insert_default().taints = Some(taints);
            self.context.update(&node).await?;
        }
        Ok(Requeue::Done)
    }
}

#[cfg(test)]
#[path = "lifecycle_test.rs"]
mod tests;
