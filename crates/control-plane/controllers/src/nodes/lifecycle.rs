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

use super::brake::Brake;
use super::health::{NodeHealth, condition, most_isolated, taints, with_sync};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Nodes that fail together pass their grace periods within this time of each other.
const HEARTBEAT_SKEW: Duration = Duration::from_secs(1);
/// How long agents get to report that a silent node answers their probes, plus the time that they
/// need to probe all silent nodes.
const PROBE_WAIT: Duration = Duration::from_secs(3);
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
#[derive(Clone, Debug, Default)]
struct ClusterHealth {
    brake: Brake,
    /// The brake if the nodes that are about to become unreachable are counted too.
    imminent: Brake,
    /// How long the masters have reached at least one node, which could report its probes.
    witnessed_for: Duration,
    eviction_limit_reached: bool,
    /// Avoiding isolated nodes would leave too few, and the fault is unlikely to be theirs.
    most_isolated: bool,
}

impl ClusterHealth {
    /// Classifies a node whose grace period ended `overdue` ago. `answers` says whether agents reach
    /// it.
    fn classify_silent(&self, object: &Node, overdue: Duration, answers: bool) -> NodeHealth {
        let (is_down, is_lost) = (node::is_down(object), node::is_lost(object));
        // A first verdict anticipates the nodes that failed with this one. A late heartbeat of
        // another node must not revise a verdict, though.
        let certain = if is_down { &self.brake } else { &self.imminent };
        let batches = certain.cluster.unreachable / pod_network::PROBES_PER_SECOND;
        let wait = PROBE_WAIT + Duration::from_secs(batches as u64);
        let awaits_probes = !is_down && overdue.min(self.witnessed_for) < wait;
        if certain.cluster.is_mass_outage() && (answers || awaits_probes) {
            return NodeHealth::MastersCutOff;
        }
        let is_deferred = if is_lost {
            certain.holds(object) && self.imminent.holds(object)
        } else {
            certain.holds(object) || self.imminent.holds(object) || self.eviction_limit_reached
        };
        if is_deferred { NodeHealth::EvictionDeferred } else { NodeHealth::Unreachable }
    }

    fn defers(&self) -> bool {
        self.eviction_limit_reached
            || self.imminent.holds_any()
            || self.imminent.cluster.is_mass_outage()
    }
}

/// Whether the eviction rate limit is reached, so that the next node's evictions must wait.
fn eviction_limit_reached(nodes: &[Arc<Node>], now: Timestamp) -> bool {
    let recent = nodes.iter().filter(|node| {
        let taints = super::taints_of(node).iter();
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
    /// The first and the latest check since this master became the leader, or last stalled.
    checks: Mutex<(Instant, Instant)>,
    /// When each node without any heartbeat was first seen, so that a new Node also gets a full
    /// grace period.
    first_seen: Mutex<HashMap<String, Instant>>,
    asked: tokio::sync::Mutex<PeerReport>,
    /// The last evaluation that deferred evictions, with its time.
    deferring: Mutex<Option<(Instant, ClusterHealth)>>,
    /// When the masters last reached no node at all.
    unwitnessed_at: Mutex<Instant>,
}

impl NodeLifecycle {
    /// Every node starts with a full grace period.
    #[must_use]
    pub fn new(context: Arc<Context>, grace: Duration) -> Self {
        let heartbeats = context.registry().heartbeats();
        let (begun, first_seen) = (Instant::now(), Mutex::default());
        let asked = tokio::sync::Mutex::new(PeerReport { at: begun, silent: HashMap::new() });
        let (deferring, unwitnessed_at) = (Mutex::default(), Mutex::new(begun));
        let checks = Mutex::new((begun, begun));
        Self { context, heartbeats, grace, checks, first_seen, asked, deferring, unwitnessed_at }
    }

    /// Records a check, and returns the time from which every node gets a full grace period. A master
    /// receives no heartbeats while it stalls, and may still be the leader afterwards.
    fn watching_since(&self, now: Instant) -> Instant {
        let mut checks = self.checks.lock();
        let (first, latest) = *checks;
        // A node's last heartbeat may precede the stall by a quarter of the grace period.
        let has_stalled = now.saturating_duration_since(latest) >= self.grace * 3 / 4;
        *checks = (if has_stalled { now } else { first }, latest.max(now));
        checks.0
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
        let begun = self.watching_since(now);
        let known = if last.is_some() { begun } else { self.first_seen(node, now).max(begun) };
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

    fn verdict(
        &self,
        node: &Node,
        situation: impl Fn() -> ClusterHealth,
        now: Instant,
    ) -> NodeHealth {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let health = classify(node, self.heartbeat_age(name, now), self.grace, |overdue| {
            situation().classify_silent(node, overdue, self.heartbeats.probes.answers(name, now))
        });
        let unsynced = self.heartbeats.unsynced_since(name);
        let unsynced =
            unsynced.map(|at| now.saturating_duration_since(at.max(self.watching_since(now))));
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
        let names = nodes.iter().map(|node| node.metadata.name.as_deref().unwrap_or_default());
        let silent: Vec<_> = names.map(|name| self.heartbeat_age(name, now).silent()).collect();
        let brake_after = |limit: Duration| {
            Brake::new(nodes.iter().zip(&silent).map(|(node, time)| (&**node, *time >= limit)))
        };
        let brake = brake_after(self.grace);
        if brake.cluster.is_all() {
            *self.unwitnessed_at.lock() = now;
        }
        let witnessed_for = now.saturating_duration_since(*self.unwitnessed_at.lock());
        ClusterHealth {
            brake,
            imminent: brake_after(self.grace - HEARTBEAT_SKEW.min(self.grace / 2)),
            witnessed_for,
            eviction_limit_reached: eviction_limit_reached(nodes, time::timestamp()),
            most_isolated: most_isolated(nodes),
        }
    }

    /// The situation for one node's verdict. One that defers evictions is reused for a monitor period, so
    /// that the outage of thousands of nodes does not scan all nodes for each.
    fn current_situation(&self, now: Instant) -> ClusterHealth {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < self.monitor_period();
        if let Some((_, situation)) = self.deferring.lock().clone().filter(|(at, _)| is_recent(*at))
        {
            return situation;
        }
        let situation = self.situation(&self.context.list::<Node>(None), now);
        if situation.defers() {
            *self.deferring.lock() = Some((now, situation.clone()));
        }
        situation
    }
}

/// Classifies a node by its heartbeats. `silent` classifies one that no master reaches, given the
/// time since the end of its grace period.
fn classify(
    node: &Node,
    heartbeat_age: HeartbeatAge,
    grace: Duration,
    silent: impl FnOnce(Duration) -> NodeHealth,
) -> NodeHealth {
    let works = node::condition(node, RUNTIME_READY).is_none_or(|c| c.status != "False");
    let as_reported = match (works, node::is_shutting_down(node)) {
        // Such an agent reports no status, so its conditions are outdated.
        _ if node::is_too_old(node) => NodeHealth::AgentTooOld,
        (true, _) => NodeHealth::Ready,
        (false, true) => NodeHealth::ShuttingDown,
        (false, false) => NodeHealth::RuntimeDown,
    };
    if heartbeat_age.here < grace {
        return as_reported;
    }
    if let Some(overdue) = heartbeat_age.silent().checked_sub(grace) {
        return silent(overdue);
    }
    // Either only other masters reach the node, or a new leader's grace period is still running.
    // Neither may make the node Ready again, or the scheduler would send it pods.
    let is_unknown = node::condition(node, node::READY).is_some_and(|c| c.status == "Unknown");
    if is_unknown && node::is_down(node) && heartbeat_age.anywhere >= grace {
        let is_lost = node::is_lost(node);
        return if is_lost { NodeHealth::Unreachable } else { NodeHealth::EvictionDeferred };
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
        // An evaluation that races with a Node's deletion adds its entry again.
        let cache = self.context.registry().cache();
        self.first_seen.lock().retain(|name, _| cache.get(&kinds::NODE, "", name).is_some());
        let nodes = self.context.list::<Node>(None);
        let now = Instant::now();
        let situation = OnceCell::new();
        let situation =
            || ClusterHealth::clone(situation.get_or_init(|| self.situation(&nodes, now)));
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
        let Some(node) = self.context.find::<Node>(key) else {
            return Ok(Requeue::Done);
        };
        if self.heartbeat_age(&key.name, Instant::now()).silent_here() >= self.grace {
            self.query_peers(&key.name).await;
        }
        let now = Instant::now();
        let mut verdict = self.verdict(&node, || self.current_situation(now), now);
        if verdict == NodeHealth::Unreachable && !node::is_lost(&node) {
            // A reused situation may miss that the rate limit has been reached since.
            *self.deferring.lock() = None;
            verdict = self.verdict(&node, || self.current_situation(now), now);
        }
        let mut node = Node::clone(&node);
        if let Some(condition) = condition(&node, verdict) {
            let ready = condition.status == "True";
            let word = match verdict {
                NodeHealth::Ready | NodeHealth::Isolated => "ready",
                NodeHealth::Syncing | NodeHealth::SyncFailed => {
                    "NotReady: its agent has not applied its assignments"
                }
                NodeHealth::AgentTooOld => "NotReady: its agent is too old",
                NodeHealth::RuntimeDown => "not ready: its container runtime is not responding",
                NodeHealth::ShuttingDown => "NotReady: it is shutting down",
                NodeHealth::Unreachable | NodeHealth::EvictionDeferred => {
                    "NotReady: its agent is unreachable"
                }
                NodeHealth::MastersCutOff => {
                    "NotReady: its agent is unreachable, as are most others"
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
