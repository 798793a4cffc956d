//! Session table: the node agents connected to this master, by node name.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use quorate_objects::node::is_too_old;
use quorate_objects::node_features::{self, Feature};
use quorate_proto::v1;
use quorate_proto::v1::master_message::Message;
use quorate_registry::Heartbeats;
use quorate_serve::error::{status, unavailable};
use quorate_store::Term;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, Streaming};

use crate::claim::NodeClaim;

/// Messages buffered for an agent before the sender blocks.
const OUTGOING_BUFFER: usize = 32;
/// How long an agent may take to report the objects it holds; after that it is sent everything.
const HOLDING_TIMEOUT: Duration = Duration::from_secs(1);

/// The agent's end of a pod stream, passed to the request that waits for it.
pub(crate) struct AgentEnd {
    pub frames: Streaming<v1::AgentFrame>,
    pub input: mpsc::Sender<v1::Input>,
}

/// Keeps the agent's report of its objects only until it is used, because it can be large.
#[derive(Default)]
struct HoldingSlot {
    report: Option<v1::Holding>,
    /// The last term whose assignments have begun, which outdates any report for it.
    begun: Term,
}

/// One agent's session.
pub struct Session {
    pub node: String,
    pub incarnation: u64,
    pub claim: NodeClaim,
    /// See [`NodeClaim::heartbeat_key`].
    heartbeat_key: String,
    /// See `Register.process`. Empty if the agent runs a single node.
    process: String,
    /// Whether the node needs no Services and EndpointSlices, as with a hollow node.
    pub without_services: bool,
    /// See [`is_too_old`].
    pub is_too_old: bool,
    features: Vec<Feature>,
    /// Distinguishes successive sessions of the same agent.
    id: u64,
    /// Boxed, because a channel allocates space for 32 messages at once.
    outgoing: mpsc::Sender<Box<v1::MasterMessage>>,
    /// Cancelled when the session ends, which stops all its work.
    pub ended: CancellationToken,
    /// The error sent to the agent when the session ends.
    reason: Mutex<Option<Status>>,
    last_heartbeat: Mutex<Instant>,
    holding: watch::Sender<HoldingSlot>,
    /// See [`crate::leadership`].
    pub leadership_changed: Notify,
    /// Calls that wait for the agent to open its end of a stream, by id.
    streams: Mutex<HashMap<u64, oneshot::Sender<AgentEnd>>>,
}

/// A request that waits for the agent to open its end of a stream. Dropping it cancels the wait.
pub(crate) struct PendingStream<'a> {
    /// A random stream ID, so that it cannot be guessed.
    pub id: u64,
    session: &'a Session,
}

impl Drop for PendingStream<'_> {
    fn drop(&mut self) {
        self.session.take_stream(self.id);
    }
}

impl Session {
    /// Ends the session. If called more than once, the first reason is kept.
    pub fn end(&self, reason: Status) {
        self.reason.lock().get_or_insert(reason);
        self.ended.cancel();
    }

    pub fn reason(&self) -> Status {
        let reason = self.reason.lock().clone();
        reason.unwrap_or_else(|| unavailable("the session has ended"))
    }

    /// Sends a message to the agent. Returns `None` if the session has ended.
    pub async fn send(&self, message: Message) -> Option<()> {
        let message = Box::new(v1::MasterMessage { message: Some(message) });
        tokio::select! {
            biased;
            () = self.ended.cancelled() => None,
            sent = self.outgoing.send(message) => sent.ok(),
        }
    }

    /// Whether the agent registered with a feature.
    pub fn supports(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub fn receive_holding(&self, holding: v1::Holding) {
        self.holding.send_modify(|slot| {
            if holding.term > slot.begun {
                slot.report = Some(holding);
            }
        });
    }

    /// Waits for the agent to report the objects it holds in `term`. `None` on timeout, and
    /// after the first call in a term.
    pub async fn holding(&self, term: Term) -> Option<v1::Holding> {
        let mut changes = self.holding.subscribe();
        let answer = changes.wait_for(|slot| {
            slot.begun >= term || slot.report.as_ref().is_some_and(|report| report.term == term)
        });
        drop(tokio::time::timeout(HOLDING_TIMEOUT, answer).await);
        let slot = self.holding.send_replace(HoldingSlot { report: None, begun: term });
        slot.report.filter(|report| report.term == term)
    }

    /// Registers a request that waits for the agent to open a stream.
    pub fn expect_stream(&self, waiting: oneshot::Sender<AgentEnd>) -> PendingStream<'_> {
        let id = rand::random();
        self.streams.lock().insert(id, waiting);
        PendingStream { id, session: self }
    }

    /// Removes and returns the request waiting for this stream, so that each ID is used only once.
    pub fn take_stream(&self, id: u64) -> Option<oneshot::Sender<AgentEnd>> {
        self.streams.lock().remove(&id)
    }

    /// Time since the last heartbeat.
    pub fn silence(&self) -> Duration {
        self.last_heartbeat.lock().elapsed()
    }
}

/// An agent process that runs many nodes, which share their liveness.
#[derive(Default)]
struct Process {
    /// Keyed by session ID.
    sessions: HashMap<u64, Arc<Session>>,
    /// When a heartbeat was last recorded for all of the process's nodes.
    last_heartbeat: Option<Instant>,
}

/// All sessions of this master, by node.
pub(crate) struct SessionTable {
    sessions: Mutex<HashMap<String, Arc<Session>>>,
    /// Agent processes that run many nodes, keyed by `Register.process`.
    processes: Mutex<HashMap<String, Process>>,
    /// If one agent process runs many nodes, a message from any of them counts as a heartbeat for all,
    /// so that a busy process keeps all its nodes alive. This is the minimum interval between such
    /// updates.
    process_interval: Duration,
    /// Incremented for each new session, to wake callers of `find`.
    begun: watch::Sender<u64>,
    next_id: AtomicU64,
}

impl SessionTable {
    pub fn new(heartbeat_interval: Duration) -> Self {
        let begun = watch::Sender::new(0);
        let (sessions, processes) = Default::default();
        // Shorter than the interval, so that an idle process's heartbeat counts even if it is early.
        let process_interval = heartbeat_interval * 3 / 4;
        Self { sessions, processes, process_interval, begun, next_id: AtomicU64::new(1) }
    }

    /// Records a heartbeat for the session's node and for all other nodes of the same agent
    /// process.
    pub fn record_heartbeat(&self, session: &Session, heartbeats: &Heartbeats) {
        let now = Instant::now();
        let group = self.others(session, now);
        let all = group.iter().map(Arc::as_ref).chain([session]);
        heartbeats.record_all(all.flat_map(|one| [&*one.node, &*one.heartbeat_key]), now);
        *session.last_heartbeat.lock() = now;
        group.iter().for_each(|one| *one.last_heartbeat.lock() = now);
    }

    /// All sessions of the same agent process if their shared heartbeat is due, otherwise none.
    fn others(&self, session: &Session, now: Instant) -> Vec<Arc<Session>> {
        if session.process.is_empty() {
            return Vec::new();
        }
        let mut processes = self.processes.lock();
        let Some(process) = processes.get_mut(&session.process) else { return Vec::new() };
        if process
            .last_heartbeat
            .is_some_and(|last| now.saturating_duration_since(last) < self.process_interval)
        {
            return Vec::new();
        }
        process.last_heartbeat = Some(now);
        process.sessions.values().cloned().collect()
    }

    /// Adds the session of an admitted agent, replacing the node's current session. Fails if the
    /// current session belongs to a newer incarnation of the same agent.
    pub fn enter(
        &self,
        register: &v1::Register,
        claim: NodeClaim,
        node: &Node,
        ended: CancellationToken,
    ) -> Result<(Arc<Session>, mpsc::Receiver<Box<v1::MasterMessage>>), Status> {
        let (outgoing, receiver) = mpsc::channel(OUTGOING_BUFFER);
        let session = Arc::new(Session {
            node: register.node_name.clone(),
            incarnation: register.incarnation,
            heartbeat_key: claim.heartbeat_key(&register.node_name),
            claim,
            process: register.process.clone(),
            without_services: register.without_services,
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            outgoing,
            ended,
            reason: Mutex::default(),
            last_heartbeat: Mutex::new(Instant::now()),
            is_too_old: is_too_old(node),
            features: node_features::of(node),
            holding: watch::Sender::default(),
            leadership_changed: Notify::new(),
            streams: Mutex::default(),
        });
        let mut sessions = self.sessions.lock();
        if let Some(old) = sessions.get(&session.node) {
            if !old.claim.is_same_instance(&session.claim) {
                // If the old agent is still running, it reconnects and goes through admission
                // again.
                old.end(unavailable("another agent was admitted for this node"));
            } else if old.incarnation > session.incarnation {
                return Err(displaced(&session.node));
            } else if old.incarnation < session.incarnation {
                old.end(displaced(&session.node));
            } else {
                old.end(unavailable("the agent has opened a newer session"));
            }
        }
        sessions.insert(session.node.clone(), Arc::clone(&session));
        drop(sessions);
        if !session.process.is_empty() {
            let mut processes = self.processes.lock();
            let process = processes.entry(session.process.clone()).or_default();
            process.sessions.insert(session.id, Arc::clone(&session));
        }
        self.begun.send_modify(|count| *count += 1);
        Ok((session, receiver))
    }

    /// Removes a session. Returns whether it was still the node's current session.
    pub fn leave(&self, session: &Session) -> bool {
        let mut sessions = self.sessions.lock();
        let current = sessions.get(&session.node).is_some_and(|current| current.id == session.id);
        if current {
            sessions.remove(&session.node);
        }
        drop(sessions);
        let mut processes = self.processes.lock();
        if let Some(process) = processes.get_mut(&session.process) {
            process.sessions.remove(&session.id);
            if process.sessions.is_empty() {
                processes.remove(&session.process);
            }
        }
        drop(processes);
        // Dropping the senders fails all requests that are waiting for a stream.
        session.streams.lock().clear();
        current
    }

    pub fn all(&self) -> Vec<Arc<Session>> {
        self.sessions.lock().values().cloned().collect()
    }

    /// The node's current session, without waiting.
    pub fn now(&self, node: &str) -> Option<Arc<Session>> {
        self.sessions.lock().get(node).cloned()
    }

    /// The node's session. Waits up to `timeout` for one, because agents reconnect quickly.
    pub async fn find(&self, node: &str, timeout: Duration) -> Option<Arc<Session>> {
        let mut begun = self.begun.subscribe();
        let appear = async {
            loop {
                if let Some(session) = self.now(node) {
                    return session;
                }
                if begun.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::time::timeout(timeout, appear).await.ok()
    }
}

fn displaced(node: &str) -> Status {
    let text = format!(
        "a newer agent is running as node {node:?}, so this one must stop. To use both machines \
         as nodes, give one of them another --name"
    );
    status(Code::Aborted, "Displaced", text)
}
