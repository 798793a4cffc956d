//! gRPC sessions with the masters. The agent keeps one open to every master, so that a newly
//! elected leader is already receiving this node's heartbeats. Each session reconnects on its own,
//! and losing one never stops a pod.

pub mod connections;
pub mod streams;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as ToMaster;
use quorate_proto::v1::master_message::Message as FromMaster;
use quorate_proto::v1::nodes_client::NodesClient;
use rand::Rng as _;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tracing::{debug, error, info, warn};

use self::connections::{Connection, Connections};
use crate::machine::MachineId;

/// Versions of the node protocol that this agent speaks.
const PROTOCOLS: RangeInclusive<u32> = 1..=2;
/// A problem that shows at every reconnect is logged at most this often.
pub const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for the response to Register.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// With jitter, this stays well below the node's heartbeat timeout, so that masters returning from
/// a full outage see the node before they evict its pods.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Capacity of the outgoing queue; only one status batch is in flight at a time.
const CONTROL_QUEUE_LEN: usize = 8;
/// Size limit of incoming messages: Assignments carry every Service of the cluster.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// An event from a session to the agent's main loop.
pub enum SessionEvent {
    /// A master answered.
    Up {
        /// Number of the session; never used twice.
        session: u64,
        /// The master's URL.
        url: String,
        /// Its first message.
        welcome: v1::Welcome,
        /// For statuses.
        control: mpsc::Sender<ToMaster>,
        /// For streams that the master asks for.
        channel: Channel,
        /// Ends the session. The next one follows at once when this is sent to, and after the
        /// longest retry delay when it is dropped.
        reconnect: oneshot::Sender<()>,
    },
    /// A message came.
    Message {
        /// Of which session.
        session: u64,
        /// The message.
        message: FromMaster,
    },
    /// The session is over.
    Down {
        /// Which.
        session: u64,
    },
    /// A master takes this agent for another cluster's.
    Refused {
        /// The master's words.
        message: String,
    },
    /// A master refuses this agent: another machine holds the node's name.
    Duplicate {
        /// The master's words.
        message: String,
    },
    /// A master refuses this agent: a newer one of the same node is there.
    Replaced {
        /// The master's words.
        message: String,
    },
}

/// Registration data that every session sends to its master.
pub struct Hello {
    /// Name of the node.
    pub node_name: String,
    /// Set as soon as it is known.
    pub cluster_id: OnceLock<String>,
    /// The Node object.
    pub node_json: Bytes,
    /// Newer at each start.
    pub incarnation: u64,
    /// Tells this machine from others.
    pub machine: Arc<MachineId>,
    /// Of this node among those of the process.
    pub number: usize,
    /// Names the process when it has many nodes; empty for one.
    pub process: String,
    /// The node has no use for Services.
    pub without_services: bool,
    /// Shared by the nodes of the process.
    pub connections: Arc<Connections>,
}

/// Handle of the task that maintains a session.
struct SessionHandle {
    /// Name of the master that answered there last; empty: none has yet.
    master: String,
    end: CancellationToken,
}

/// The sessions of an agent.
pub struct Sessions {
    hello: Arc<Hello>,
    events: mpsc::Sender<SessionEvent>,
    /// By the master's URL.
    kept: BTreeMap<String, SessionHandle>,
    next: Arc<std::sync::atomic::AtomicU64>,
    cancel: CancellationToken,
}

impl Sessions {
    /// No sessions yet.
    #[must_use]
    pub fn new(
        hello: Arc<Hello>,
        events: mpsc::Sender<SessionEvent>,
        cancel: CancellationToken,
    ) -> Self {
        Self { hello, events, kept: BTreeMap::new(), next: Arc::default(), cancel }
    }

    /// Keeps a session with this master from now on.
    pub fn add(&mut self, url: &str) {
        let url = url.trim_end_matches('/');
        if url.is_empty() || self.keeps(url) {
            return;
        }
        let end = self.cancel.child_token();
        self.kept.insert(url.to_owned(), SessionHandle { master: String::new(), end: end.clone() });
        let task = SessionTask {
            url: url.to_owned(),
            hello: self.hello.clone(),
            events: self.events.clone(),
            next: self.next.clone(),
        };
        // Keeps the session with one master; ends with the agent, or when another URL of that
        // master is kept.
        tokio::spawn(async move { end.run_until_cancelled(task.keep()).await });
    }

    /// Stops connecting to masters that are not `wanted` any more.
    pub fn retain(&mut self, wanted: impl Fn(&str) -> bool) {
        self.kept.retain(|url, kept| {
            let keep = wanted(url);
            if !keep {
                debug!(url, "dropped a master that is no longer a member");
                kept.end.cancel();
            }
            keep
        });
    }

    /// Is a session with the master at this URL kept?
    #[must_use]
    pub fn keeps(&self, url: &str) -> bool {
        self.kept.contains_key(url)
    }

    /// The master of this name has answered at `url`. A master ends the older of two sessions of
    /// a node, so of several URLs that lead to it one is kept: one that masters name if such a
    /// one is up, else the one that answered just now. Answers the URLs that are given up.
    pub fn deduplicate_urls(
        &mut self,
        url: &str,
        master: &str,
        named: impl Fn(&str) -> bool,
        up: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let Some(kept) = self.kept.get_mut(url).filter(|_| !master.is_empty()) else {
            return Vec::new();
        };
        master.clone_into(&mut kept.master);
        let of_master =
            |(other, kept): &(&String, &SessionHandle)| *other != url && kept.master == master;
        let others: Vec<&String> =
            self.kept.iter().filter(of_master).map(|(other, _)| other).collect();
        let better = !named(url) && others.iter().any(|other| named(other) && up(other));
        let mut given_up: Vec<String> =
            others.into_iter().filter(|other| !named(other)).cloned().collect();
        given_up.extend(better.then(|| url.to_owned()));
        for url in &given_up {
            info!(master, url, "dropped duplicate URL of a master");
            if let Some(kept) = self.kept.remove(url) {
                kept.end.cancel();
            }
        }
        given_up
    }
}

/// The version that the master chose, if this agent speaks it.
fn check_protocol(welcome: &v1::Welcome) -> Result<u32, tonic::Status> {
    let protocol = welcome.protocol.max(1);
    if PROTOCOLS.contains(&protocol) {
        return Ok(protocol);
    }
    Err(tonic::Status::unimplemented(format!(
        "the master speaks node protocol version {protocol}, this agent {} to {}; upgrade the older \
         of the two, masters first",
        PROTOCOLS.start(),
        PROTOCOLS.end()
    )))
}

/// State of the reconnects to one master.
struct Retry {
    wait: Duration,
    /// The failure to connect has been logged.
    reported: bool,
    /// The agent ended the last session because it does not trust the master.
    rejected: bool,
}

/// The task that maintains the session with one master, reconnecting with backoff.
struct SessionTask {
    url: String,
    hello: Arc<Hello>,
    events: mpsc::Sender<SessionEvent>,
    next: Arc<std::sync::atomic::AtomicU64>,
}

impl SessionTask {
    async fn keep(&self) {
        let mut retry = Retry { wait: INITIAL_BACKOFF, reported: false, rejected: false };
        let mut incompatible: Option<Instant> = None;
        while !self.events.is_closed() {
            let session = self.next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let result = self.session(session, &mut retry).await;
            let _ = self.events.send(SessionEvent::Down { session }).await;
            match result {
                Ok(()) => debug!(master = self.url, "session ended"),
                Err(status) if status.code() == tonic::Code::AlreadyExists => {
                    let message = status.message().to_owned();
                    let _ = self.events.send(SessionEvent::Duplicate { message }).await;
                }
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    let due = incompatible.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
                    if due && self.hello.number == 0 {
                        incompatible = Some(Instant::now());
                        let (master, error) = (&self.url, status.message());
                        error!(master, error, "incompatible master; pods keep running");
                    }
                }
                Err(status) if status.code() == tonic::Code::Aborted => {
                    let message = status.message().to_owned();
                    let _ = self.events.send(SessionEvent::Replaced { message }).await;
                }
                Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                    warn!(
                        master = self.url,
                        error = status.message(),
                        "master rejected the session"
                    );
                    let message = status.message().to_owned();
                    let _ = self.events.send(SessionEvent::Refused { message }).await;
                }
                // Of many nodes' sessions the connection tells, once.
                Err(status) if !retry.reported && self.hello.process.is_empty() => {
                    retry.reported = true;
                    warn!(
                        master = self.url,
                        error = status.message(),
                        "session with master failed; retrying"
                    );
                }
                Err(status) => debug!(
                    master = self.url,
                    error = status.message(),
                    "session with master failed"
                ),
            }
            let jitter = rand::rng().random_range(0.7..1.3);
            tokio::time::sleep(retry.wait.mul_f64(jitter)).await;
            retry.wait = (retry.wait * 2).min(MAX_BACKOFF);
        }
    }

    async fn session(&self, session: u64, retry: &mut Retry) -> Result<(), tonic::Status> {
        let connections = &self.hello.connections;
        let connection = connections.get(&self.url, self.hello.number).await?;
        let result = self.on(&connection, session, retry).await;
        // A master that refuses or ends a session has nothing against the connection.
        if result.as_ref().is_err_and(|status| status.code() == tonic::Code::Unavailable) {
            connections.broken(&self.url, self.hello.number, &connection).await;
        }
        result
    }

    async fn on(
        &self,
        connection: &Connection,
        session: u64,
        retry: &mut Retry,
    ) -> Result<(), tonic::Status> {
        let channel = connection.channel.clone();
        let (control, control_receiver) = mpsc::channel(CONTROL_QUEUE_LEN);
        let register = ToMaster::Register(v1::Register {
            node_name: self.hello.node_name.clone(),
            cluster_id: self.hello.cluster_id.get().cloned().unwrap_or_default(),
            node_json: self.hello.node_json.clone(),
            incarnation: self.hello.incarnation,
            process: self.hello.process.clone(),
            without_services: self.hello.without_services,
            tells_holding: true,
            protocol_min: *PROTOCOLS.start(),
            protocol_max: *PROTOCOLS.end(),
            identity: Some(self.hello.machine.identity()),
        });
        let _ = control.try_send(register);
        let outgoing = ReceiverStream::new(control_receiver)
            .map(|message| v1::AgentMessage { message: Some(message) });
        let mut client = NodesClient::<Channel>::new(channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES);
        let opened = tokio::time::timeout(WELCOME_TIMEOUT, client.session(outgoing)).await;
        let mut incoming = opened
            .map_err(|_| tonic::Status::unavailable("timed out opening the session"))??
            .into_inner();
        let first =
            tokio::time::timeout(WELCOME_TIMEOUT, incoming.message()).await.map_err(|_| {
                tonic::Status::unavailable("timed out waiting for the Welcome message")
            })??;
        let Some(FromMaster::Welcome(welcome)) = first.and_then(|m| m.message) else {
            return Err(tonic::Status::internal("the master's first message was not Welcome"));
        };
        let protocol = check_protocol(&welcome)?;
        // A master that the agent rejects is asked again every second.
        if self.hello.process.is_empty() && !std::mem::take(&mut retry.rejected) {
            info!(master = welcome.master_name, url = self.url, protocol, "connected to master");
        } else {
            debug!(master = welcome.master_name, url = self.url, "connected to master");
        }
        (retry.wait, retry.reported) = (INITIAL_BACKOFF, false);
        let interval = u64::from(welcome.heartbeat_interval_ms.clamp(50, 60_000));
        let url = self.url.clone();
        let (reconnect, ended) = oneshot::channel();
        let up = SessionEvent::Up {
            session,
            url,
            welcome,
            control: control.clone(),
            channel,
            reconnect,
        };
        if self.events.send(up).await.is_err() {
            return Ok(());
        }
        let interval = Duration::from_millis(interval);
        tokio::select! {
            result = self.exchange_messages(session, incoming, control, interval) => result,
            sent = ended => {
                if sent.is_err() {
                    (retry.wait, retry.rejected) = (MAX_BACKOFF, true);
                }
                Ok(())
            }
        }
    }

    async fn exchange_messages(
        &self,
        session: u64,
        mut incoming: tonic::Streaming<v1::MasterMessage>,
        control: mpsc::Sender<ToMaster>,
        interval: Duration,
    ) -> Result<(), tonic::Status> {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut sequence = 0;
        let process = !self.hello.process.is_empty();
        // One session of the process sends for all; when it ends, another takes over.
        let turn = self.hello.connections.beat(&self.url);
        let mut turn = std::pin::pin!(turn.acquire_owned());
        let mut beating = None;
        loop {
            tokio::select! {
                biased;
                permit = &mut turn, if process && beating.is_none() => {
                    beating = permit.ok();
                    ticks.reset_immediately();
                }
                _ = ticks.tick(), if !process || beating.is_some() => {
                    sequence += 1;
                    let beat = ToMaster::Heartbeat(v1::Heartbeat { sequence });
                    // A full queue means that the connection does not move; its keepalive
                    // will end it.
                    if let Err(mpsc::error::TrySendError::Closed(_)) = control.try_send(beat) {
                        return Err(tonic::Status::unavailable("the connection is closed"));
                    }
                }
                received = incoming.message() => {
                    let Some(received) = received? else { return Ok(()) };
                    let Some(message) = received.message else { continue };
                    if self.events.send(SessionEvent::Message { session, message }).await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "session_test.rs"]
mod tests;
