//! Admission of node agents: checks their versions, and allows one machine per node name.
//!
//! Each master decides independently, from the ownership annotation on the Node (`claim.rs`) and
//! the heartbeats that all masters receive. Only the leader writes that annotation, and it sends
//! assignments only afterwards.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_objects::{kinds, node};
use quorate_proto::v1;
use quorate_registry::{Consistency, EventRecord, EventType};
use quorate_serve::error::{status, unavailable};
use tonic::{Code, Status};

use crate::Shared;
use crate::claim::NodeClaim;

/// The version of the node protocol that this master speaks.
pub(crate) const PROTOCOL: u32 = 2;
/// The agent that holds a node name is considered dead once no master has received its heartbeat
/// for this many intervals.
const DEAD_AFTER_INTERVALS: u32 = 4;
/// The holder is considered alive after heartbeats in this many separate intervals. One is not
/// enough: a master that stalled may still read buffered heartbeats from an agent that has exited.
const ALIVE_AFTER_INTERVALS: u32 = 3;
/// If admission is still undecided after this many heartbeat intervals, the agent must reconnect.
const MAX_ROUNDS: u32 = 8;
/// Timeout of the linearizable read that confirms that the cached claim is current.
const CLAIM_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Refused agents retry every second; each refusal is reported at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// When each refusal was last reported, by reason and node.
#[derive(Default)]
pub(crate) struct RefusalThrottle(Mutex<HashMap<(&'static str, String), Instant>>);

impl RefusalThrottle {
    fn is_due(&self, reason: &'static str, node: &str) -> bool {
        let (mut last, key) = (self.0.lock(), (reason, node.to_owned()));
        if last.get(&key).is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
            return false;
        }
        last.retain(|_, at| at.elapsed() < REPORT_INTERVAL);
        last.insert(key, Instant::now());
        true
    }

    /// The time until the refusal is reported again.
    fn next_due(&self, reason: &'static str, node: &str) -> Duration {
        let last = self.0.lock().get(&(reason, node.to_owned())).copied();
        last.map_or(Duration::ZERO, |at| REPORT_INTERVAL.saturating_sub(at.elapsed()))
    }
}

/// Refuses an agent that speaks only newer versions of the node protocol.
pub(crate) fn check_protocol(shared: &Shared, register: &v1::Register) -> Result<(), Status> {
    let (node, min, max) = (&register.node_name, register.protocol_min, register.protocol_max);
    if min <= PROTOCOL {
        return Ok(());
    }
    let text = format!(
        "the agent of node {node:?} speaks node protocol versions {min} to {max}, this master \
         {PROTOCOL}; upgrade the masters"
    );
    Err(refuse(shared, node, Code::Unimplemented, "UnsupportedProtocol", text))
}

/// Why an agent that [is too old](node::is_too_old) is not served.
pub(crate) fn too_old(node: &str) -> String {
    format!(
        "the agent of node {node:?} is older than release 0.4 and gets no assignments; install this \
         release on its machine, and restart quorate-agent"
    )
}

/// Refuses an agent that is too old. On `Unimplemented`, agents of every release keep their pods
/// running and retry.
pub(crate) fn refuse_too_old(shared: &Shared, node: &str) -> Status {
    refuse(shared, node, Code::Unimplemented, node::AGENT_TOO_OLD, too_old(node))
}

/// The leader's refusal of an agent that is too old. The agent logs it only when its session ends,
/// and reconnects at once. In between, its heartbeats count and its fenced pods get their leases.
pub(crate) async fn refuse_when_due(shared: &Shared, node: &str) -> Status {
    tokio::time::sleep(shared.reports.next_due(node::AGENT_TOO_OLD, node)).await;
    refuse_too_old(shared, node)
}

/// Decides whether the agent with `claim` may act as its node. If the machine that held the name
/// has rebooted or changed its address, returns the recorded claim to replace.
pub(crate) async fn admit(
    shared: &Shared,
    register: &v1::Register,
    claim: &NodeClaim,
) -> Result<Option<NodeClaim>, Status> {
    let node = register.node_name.as_str();
    if recorded(shared, node).is_some_and(|holder| holder.is_same_instance(claim)) {
        return Ok(None);
    }
    let sync_cache = shared.registry.sync_cache(Consistency::Linearizable);
    let current = matches!(tokio::time::timeout(CLAIM_READ_TIMEOUT, sync_cache).await, Ok(Ok(())));
    let was_refused = register.identity.as_ref().is_some_and(|identity| identity.duplicate);
    let mut liveness = Liveness::default();
    for round in 0..MAX_ROUNDS {
        let recorded = recorded(shared, node);
        let connected = || shared.table.now(node).map(|session| session.claim.clone());
        let holder = recorded.clone().or_else(connected);
        let Some(holder) = holder.filter(|holder| !holder.is_same_instance(claim)) else {
            return Ok(None);
        };
        let other_machine = was_refused || !holder.may_be_same_machine(claim);
        if liveness.intervals >= ALIVE_AFTER_INTERVALS || (other_machine && recorded.is_some()) {
            // The agent does not retry this refusal, so it requires a claim that is known to be
            // current.
            if current && recorded.is_some() {
                return Err(duplicate(shared, node, &holder, claim));
            }
            break;
        }
        let key = holder.heartbeat_key(node);
        // After a stall of this master, the holder's heartbeats may still be unread.
        let unread = round == 0 && shared.table.now(node).is_some();
        if liveness.is_gone(shared, &key).await && !unread {
            shared.registry.heartbeats().remove(&key);
            return Ok(recorded);
        }
        // One of the two agents owns the node, so the node must not be marked unreachable while
        // admission is pending.
        shared.registry.heartbeats().record(node);
        tokio::time::sleep(shared.heartbeat_interval).await;
    }
    Err(unavailable(format!("another agent may be running as node {node:?}; retry")))
}

/// The ownership claim recorded on the cached Node.
pub(crate) fn recorded(shared: &Shared, node: &str) -> Option<NodeClaim> {
    let node = shared.registry.cache().get(&kinds::NODE, "", node)?;
    NodeClaim::recorded(&node.meta, &shared.cluster_id)
}

/// Tracks the heartbeats of the agent that holds a node name.
#[derive(Default)]
struct Liveness {
    last: Option<Instant>,
    /// Number of intervals in which a new heartbeat arrived.
    intervals: u32,
}

impl Liveness {
    /// Queries all masters for the last heartbeat under `key`, and returns whether the holder is
    /// dead.
    async fn is_gone(&mut self, shared: &Shared, key: &str) -> bool {
        let (interval, registry) = (shared.heartbeat_interval, &shared.registry);
        registry.query_peer_heartbeats(vec![key.to_owned()], interval, interval / 2).await;
        let last = registry.heartbeats().last(key);
        // Heartbeat ages from other masters jitter by a round trip, so ignore small differences.
        if let (Some(before), Some(last)) = (self.last, last) {
            self.intervals += u32::from(last > before + interval / 2);
        }
        self.last = last;
        // After a restart of all masters the holder needs time to reconnect.
        last.unwrap_or(shared.started).elapsed() >= interval * DEAD_AFTER_INTERVALS
    }
}

fn duplicate(shared: &Shared, node: &str, holder: &NodeClaim, claim: &NodeClaim) -> Status {
    let text = format!(
        "refused a second agent for node {node:?} at {}: the name belongs to the machine at {}. \
         Join the second machine under another --name; to replace the first one, shut it down and \
         run `quorate delete node {node}`",
        claim.address, holder.address
    );
    refuse(shared, node, Code::AlreadyExists, "DuplicateNode", text)
}

/// Logs a refusal and records it as an event on the Node.
fn refuse(shared: &Shared, node: &str, code: Code, reason: &'static str, text: String) -> Status {
    if shared.reports.is_due(reason, node) {
        tracing::warn!(node, reason, error = text, "refused an agent");
        if let Some(object) = shared.registry.cache().get(&kinds::NODE, "", node) {
            let (warning, source) = (EventType::Warning, "node-admission");
            let event = EventRecord::about(&object, warning, reason, &text, source, None);
            shared.registry.events().record(event);
        }
    }
    status(code, reason, text)
}
