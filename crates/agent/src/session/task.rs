//! The session with one master: registration, heartbeats, reconnects, and the move to a new
//! connection after a certificate renewal.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use quorate_net_util::Backoff;
use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as ToMaster;
use quorate_proto::v1::master_message::Message as FromMaster;
use quorate_proto::v1::nodes_client::NodesClient;
use rand::RngExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tracing::{debug, error, info, warn};

use super::chunks::Reassembly;
use super::connections::Connection;
use super::{Hello, LOG_INTERVAL, SessionEvent, rejection};

/// The version of the node protocol that this agent speaks.
const PROTOCOL: u32 = 2;
/// Timeout for the response to Register.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// With jitter, this stays well below the node's heartbeat timeout, so that masters returning from
/// a full outage see the node before they evict its pods.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Capacity of the outgoing queue; only one status batch is in flight at a time.
const CONTROL_QUEUE_LEN: usize = 8;
/// Size limit of incoming messages. The last chunk of the assignments has the routes to all nodes.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

const MASTER_TOO_OLD: &str = "the master is older than release 0.4, so this agent takes no assignments from it; upgrade the \
     masters";

/// Checks the master's version, and returns whether its messages can be used.
///
/// With a master that is too old, the agent has a session only while that master leads. Its
/// heartbeats and the leases of its fenced pods then still reach the leader.
pub(super) fn check_version(welcome: &v1::Welcome) -> Result<bool, tonic::Status> {
    if welcome.protocol > PROTOCOL {
        return Err(tonic::Status::unimplemented(format!(
            "the master speaks node protocol version {}, this agent {PROTOCOL}; upgrade the agent",
            welcome.protocol
        )));
    }
    match &welcome.leadership {
        Some(leadership) if leadership.accepts_cursor => Ok(true),
        Some(leadership) if leadership.self_ready => Ok(false),
        _ => Err(tonic::Status::unimplemented(MASTER_TOO_OLD)),
    }
}

/// Reconnect state for one master.
struct Retry {
    backoff: Backoff,
    /// Whether the connection failure has been logged.
    reported: bool,
    /// Whether the agent ended the last session because it does not trust the master.
    rejected: bool,
    /// When a problem that needs an operator was last logged.
    alerted: Option<Instant>,
    /// The session being replaced after a certificate renewal, and the permit for the move. Its
    /// `Down` event waits for the next session, so that the master stays in the `kubernetes`
    /// Service meanwhile.
    moving: Option<(u64, OwnedSemaphorePermit)>,
}

/// The task that maintains the session with one master, reconnecting with backoff.
pub(super) struct SessionTask {
    pub url: String,
    pub hello: Arc<Hello>,
    pub events: mpsc::Sender<SessionEvent>,
    pub next: Arc<std::sync::atomic::AtomicU64>,
    pub move_turn: Arc<Semaphore>,
}

impl SessionTask {
    pub(super) async fn keep(&self) {
        let mut retry = Retry {
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            reported: false,
            rejected: false,
            alerted: None,
            moving: None,
        };
        while !self.events.is_closed() {
            let session = self.next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let result = self.session(session, &mut retry).await;
            if retry.moving.as_ref().is_some_and(|(moving, _)| *moving == session) {
                continue;
            }
            self.finish_move(&mut retry).await;
            let _ = self.events.send(SessionEvent::Down { session }).await;
            match result {
                Ok(()) => debug!(master = self.url, "session ended"),
                Err(status) => self.handle_error(&status, &mut retry).await,
            }
            let jitter = rand::rng().random_range(0.7..1.3);
            tokio::time::sleep(retry.backoff.next_delay().mul_f64(jitter)).await;
        }
    }

    async fn handle_error(&self, status: &tonic::Status, retry: &mut Retry) {
        let message = status.message().to_owned();
        let event = match status.code() {
            tonic::Code::AlreadyExists => SessionEvent::Duplicate { message },
            tonic::Code::Aborted => SessionEvent::Replaced { message },
            tonic::Code::FailedPrecondition => {
                warn!(master = self.url, error = message, "master rejected the session");
                SessionEvent::Refused { message }
            }
            tonic::Code::Unimplemented => return self.report_incompatible(&message, retry),
            _ => return self.report_failure(status, retry),
        };
        let _ = self.events.send(event).await;
    }

    /// Rate-limits logs of a persistent problem to one per interval and process.
    fn may_alert(&self, retry: &mut Retry) -> bool {
        let due = retry.alerted.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if due {
            retry.alerted = Some(Instant::now());
        }
        due && self.hello.number == 0
    }

    fn report_incompatible(&self, error: &str, retry: &mut Retry) {
        if self.may_alert(retry) {
            error!(master = self.url, error, "incompatible master; pods keep running");
        }
    }

    fn report_failure(&self, status: &tonic::Status, retry: &mut Retry) {
        let master = &self.url;
        let expired = self.hello.number == 0 && self.hello.connections.is_expired();
        if let Some((error, remedy)) = rejection::explain(status, expired) {
            if self.may_alert(retry) {
                error!(master, error, remedy, "certificate rejected; pods keep running");
            }
        } else if !retry.reported && self.hello.process.is_empty() {
            // In a multi-node process, the connection pool logs this once instead.
            retry.reported = true;
            warn!(master, error = status.message(), "session with master failed; retrying");
        } else {
            debug!(master, error = status.message(), "session with master failed");
        }
    }

    /// Waits for a connection with a new certificate, and then for the permit to move to it.
    async fn await_move(&self, connection: &Connection) -> Option<OwnedSemaphorePermit> {
        self.hello.connections.await_successor(&self.url, self.hello.number, connection).await;
        Arc::clone(&self.move_turn).acquire_owned().await.ok()
    }

    async fn finish_move(&self, retry: &mut Retry) {
        if let Some((session, _turn)) = retry.moving.take() {
            let _ = self.events.send(SessionEvent::Down { session }).await;
        }
    }

    async fn session(&self, session: u64, retry: &mut Retry) -> Result<(), tonic::Status> {
        let connections = &self.hello.connections;
        let connection = connections.get(&self.url, self.hello.number).await?;
        let result = self.on(&connection, session, retry).await;
        // Only `Unavailable` indicates a broken connection; a rejected or ended session does not.
        if result.as_ref().is_err_and(|status| status.code() == tonic::Code::Unavailable) {
            connections.broken(&self.url, self.hello.number, &connection).await;
        }
        result
    }

    fn registration(&self) -> v1::Register {
        v1::Register {
            node_name: self.hello.node_name.clone(),
            cluster_id: self.hello.cluster_id.get().cloned().unwrap_or_default(),
            node_json: self.hello.node_json.clone(),
            incarnation: self.hello.incarnation,
            process: self.hello.process.clone(),
            without_services: self.hello.without_services,
            protocol_min: PROTOCOL,
            protocol_max: PROTOCOL,
            identity: Some(self.hello.machine.identity()),
            ..Default::default()
        }
    }

    async fn on(
        &self,
        connection: &Connection,
        session: u64,
        retry: &mut Retry,
    ) -> Result<(), tonic::Status> {
        let channel = connection.channel.clone();
        let (control, control_receiver) = mpsc::channel(CONTROL_QUEUE_LEN);
        let _ = control.try_send(ToMaster::Register(self.registration()));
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
        let is_supported = check_version(&welcome)?;
        if !is_supported {
            self.report_incompatible(MASTER_TOO_OLD, retry);
        }
        // The agent reconnects to a rejected master every second, so log those reconnects at debug
        // level.
        if self.hello.process.is_empty() && !std::mem::take(&mut retry.rejected) {
            info!(master = welcome.master_name, url = self.url, "connected to master");
        } else {
            debug!(master = welcome.master_name, url = self.url, "connected to master");
        }
        retry.backoff.reset();
        retry.reported = false;
        let interval = u64::from(welcome.heartbeat_interval_ms.clamp(50, 60_000));
        let (url, sender) = (self.url.clone(), control.clone());
        let (reconnect, ended) = oneshot::channel();
        let up = SessionEvent::Up { session, url, welcome, control: sender, channel, reconnect };
        if self.events.send(up).await.is_err() {
            return Ok(());
        }
        self.finish_move(retry).await;
        let interval = Duration::from_millis(interval);
        tokio::select! {
            Some(turn) = Box::pin(self.await_move(connection)) => {
                retry.moving = Some((session, turn));
                Ok(())
            }
            result = self.exchange_messages(session, incoming, control, interval, is_supported) => result,
            sent = ended => {
                if sent.is_err() {
                    retry.backoff.saturate();
                    retry.rejected = true;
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
        is_supported: bool,
    ) -> Result<(), tonic::Status> {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut sequence = 0;
        let process = !self.hello.process.is_empty();
        // One session sends the heartbeats for the whole process; when it ends, another takes over.
        let turn = self.hello.connections.beat(&self.url);
        let mut turn = std::pin::pin!(turn.acquire_owned());
        let mut beating = None;
        let mut chunks = Reassembly::default();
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
                    // A full queue means that the connection has stalled; its keepalive will close
                    // it.
                    if let Err(mpsc::error::TrySendError::Closed(_)) = control.try_send(beat) {
                        return Err(tonic::Status::unavailable("the connection is closed"));
                    }
                }
                received = incoming.message() => {
                    let Some(received) = received? else { return Ok(()) };
                    let message = received.message.and_then(|message| chunks.receive(message));
                    let message = match message {
                        Some(message) if is_supported => message,
                        Some(FromMaster::Leadership(now)) if !now.self_ready => return Ok(()),
                        _ => continue,
                    };
                    if self.events.send(SessionEvent::Message { session, message }).await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }
}
