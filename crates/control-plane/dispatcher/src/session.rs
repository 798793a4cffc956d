//! Session with one node agent: receives its registration, heartbeats and status reports, and sends
//! it leadership changes and pod assignments.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_objects::node::is_too_old;
use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as FromAgent;
use quorate_proto::v1::master_message::Message as ToAgent;
use quorate_serve::auth::{MASTERS, NODE_PREFIX, NODES, User};
use quorate_serve::error::{bad_request, status, unavailable};
use quorate_serve::messages;
use quorate_store::{Leadership, SharedStore, StoreStatus};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, Streaming};
use tracing::Instrument as _;

use crate::registration::Registration;
use crate::status::{StatusWriter, refuse};
use crate::streams::first_message;
use crate::sync_permit::SyncPermit;
use crate::table::Session;
use crate::{Shared, admission, assignments};

/// Timeout for the agent's initial Register message.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// A session is closed after this many heartbeat intervals without a message.
const MAX_MISSED_HEARTBEATS: u32 = 20;
/// Status batches queued for writing; agents send one at a time.
const STATUS_BUFFER: usize = 4;
/// Interval at which the member list is polled.
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The reason given to sessions at shutdown.
const SHUTDOWN_MESSAGE: &str = "this master is shutting down";

/// Registers the agent and starts its session.
pub(crate) async fn open(
    mut shared: Shared,
    caller: Option<Arc<User>>,
    mut inbound: Streaming<v1::AgentMessage>,
) -> Result<BoxStream<'static, Result<v1::MasterMessage, Status>>, Status> {
    let first = first_message(&mut inbound, REGISTER_TIMEOUT, "Register").await?;
    let Some(FromAgent::Register(register)) = first.and_then(|first| first.message) else {
        return Err(bad_request("a session must begin with Register"));
    };
    check(&shared, &register)?;
    check_node(caller.as_deref(), &register.node_name)?;
    admission::check_protocol(&shared, &register)?;
    let mut registration = Registration::decode(&register, &shared.cluster_id)?;
    let claim = registration.claim.clone();
    let admit = shared.cancel.run_until_cancelled(admission::admit(&shared, &register, &claim));
    registration.replaces =
        Box::pin(admit).await.ok_or_else(|| unavailable(SHUTDOWN_MESSAGE))??;
    // An agent without assignments sends its requests to any master that has a session with it,
    // so only the leader may have one.
    if is_too_old(&registration.node) && shared.store.leadership().borrow().ready.is_none() {
        shared.registry.heartbeats().record(&register.node_name);
        return Err(admission::refuse_too_old(&shared, &register.node_name));
    }
    let (session, outgoing) =
        shared.table.enter(&register, claim, &registration.node, shared.cancel.child_token())?;
    if !session.is_too_old {
        shared.registry.heartbeats().expect_sync(&session.node);
    }
    shared.table.record_heartbeat(&session, &shared.registry.heartbeats());
    let guard = SessionGuard { shared: shared.clone(), session: Arc::clone(&session) };
    shared.masters.mark_unchanged();
    // The Welcome must come first, and a request that waited for this session may already have
    // queued its message.
    let first = v1::MasterMessage { message: Some(ToAgent::Welcome(welcome(&shared))) };
    let span = tracing::info_span!("session", node = %session.node);
    let run = run(shared, Arc::clone(&session), Box::new(inbound), Box::new(registration));
    // Task "node session": runs until the session ends; a failure ends the session.
    tokio::spawn(run.instrument(span));
    Ok(futures::stream::iter([Ok(first)]).chain(outbound(guard, outgoing)).boxed())
}

fn check(shared: &Shared, register: &v1::Register) -> Result<(), Status> {
    // An agent that has never joined a cluster sends an empty cluster ID.
    if !register.cluster_id.is_empty() && register.cluster_id != *shared.cluster_id {
        let text = format!(
            "node {:?} belongs to cluster {:?}, but this is cluster {:?}; point the agent at its \
             own cluster's masters, or use another data directory",
            register.node_name, register.cluster_id, shared.cluster_id
        );
        return Err(status(Code::FailedPrecondition, "WrongCluster", text));
    }
    if register.node_name.is_empty() {
        return Err(bad_request("Register has no node_name"));
    }
    Ok(())
}

/// Checks that the caller may act as `node`: an agent only as its own node, an admin as any node.
pub fn check_node(caller: Option<&User>, node: &str) -> Result<(), Status> {
    let user =
        caller.ok_or_else(|| status(Code::Unauthenticated, "Unauthorized", "Unauthorized"))?;
    if user.is_in(MASTERS) || user.node() == Some(node) {
        return Ok(());
    }
    let text = format!(
        "User {:?} may not be the agent of node {node:?}: its certificate must have the common \
         name {NODE_PREFIX}{node} and the organisation {NODES}",
        user.name
    );
    Err(status(Code::PermissionDenied, "Forbidden", text))
}

/// Ends the session when the agent's stream is dropped.
struct SessionGuard {
    shared: Shared,
    session: Arc<Session>,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.session.end(unavailable("the agent disconnected"));
        self.shared.table.leave(&self.session);
    }
}

/// The stream of messages to the agent. Its last item is an error with the reason why the session
/// ended.
fn outbound(
    guard: SessionGuard,
    outgoing: mpsc::Receiver<Box<v1::MasterMessage>>,
) -> BoxStream<'static, Result<v1::MasterMessage, Status>> {
    let next = |state: Option<(SessionGuard, mpsc::Receiver<Box<v1::MasterMessage>>)>| async move {
        let (guard, mut outgoing) = state?;
        let message = tokio::select! {
            biased;
            () = guard.session.ended.cancelled() => None,
            message = outgoing.recv() => message,
        };
        match message {
            Some(message) => Some((Ok(*message), Some((guard, outgoing)))),
            None => Some((Err(guard.session.reason()), None)),
        }
    };
    Box::pin(futures::stream::unfold(Some((guard, outgoing)), next))
}

fn welcome(shared: &Shared) -> v1::Welcome {
    let store = shared.store.status();
    v1::Welcome {
        cluster_id: shared.cluster_id.to_string(),
        master_name: store.name.clone(),
        heartbeat_interval_ms: u32::try_from(shared.heartbeat_interval.as_millis())
            .unwrap_or(u32::MAX),
        leadership: Some(leadership(&shared.store.leadership().borrow())),
        master_urls: master_urls(&store),
        protocol: admission::PROTOCOL,
        incarnation: shared.store.incarnation(),
    }
}

fn master_urls(store: &StoreStatus) -> Vec<String> {
    store.members.iter().map(|m| m.member.client_url.clone()).collect()
}

/// Polls the member list and publishes the masters' client URLs to all sessions.
pub(crate) fn watch_masters(
    store: SharedStore,
    cancel: CancellationToken,
) -> watch::Receiver<Vec<String>> {
    let (known, masters) = watch::channel(master_urls(&store.status()));
    // Task "masters": runs until shutdown, which also ends all sessions.
    tokio::spawn(cancel.run_until_cancelled_owned(async move {
        loop {
            quorate_host::tick(MEMBER_POLL_INTERVAL).await;
            let now = master_urls(&store.status());
            known.send_if_modified(|known| std::mem::replace(known, now) != *known);
        }
    }));
    masters
}

/// Sends a new Welcome whenever membership changes, because this master may be the only one that
/// the agent knows.
async fn send_member_updates(shared: &Shared, session: &Session) -> Status {
    let mut masters = shared.masters.clone();
    while masters.changed().await.is_ok() {
        if session.send(ToAgent::Welcome(welcome(shared))).await.is_none() {
            return session.reason();
        }
    }
    unavailable(SHUTDOWN_MESSAGE)
}

fn leadership(now: &Leadership) -> v1::Leadership {
    let leader = now.leader.as_ref();
    v1::Leadership {
        term: now.term,
        leader_name: leader.map(|m| m.name.clone()).unwrap_or_default(),
        leader_url: leader.map(|m| m.client_url.clone()).unwrap_or_default(),
        self_ready: now.ready.is_some(),
        accepts_cursor: true,
    }
}

/// Runs all parts of a session, and ends the session as soon as any of them returns.
///
/// A future reserves memory for its arguments and nested futures for its whole lifetime. Every
/// master runs one of these per node, so large arguments and short-lived steps are boxed.
async fn run(
    shared: Shared,
    session: Arc<Session>,
    inbound: Box<Streaming<v1::AgentMessage>>,
    registration: Box<Registration>,
) {
    tracing::info!(incarnation = session.incarnation, "agent connected");
    let (batches, queue) = mpsc::channel(STATUS_BUFFER);
    let reason = tokio::select! {
        () = session.ended.cancelled() => session.reason(),
        reason = Box::pin(read(&shared, &session, inbound, batches)) => reason,
        reason = Box::pin(StatusWriter::new(&shared, &session).run(queue)) => reason,
        reason = Box::pin(follow(&shared, &session, &registration)) => reason,
        reason = Box::pin(send_member_updates(&shared, &session)) => reason,
    };
    tracing::info!(reason = reason.message(), "session ended");
    session.end(reason);
    shared.table.leave(&session);
    // The reader has stopped, so no usage report can re-add the node's metrics.
    if shared.table.now(&session.node).is_none() {
        shared.registry.metrics().remove(&session.node);
    }
}

/// Receives the agent's messages. Returns the reason why the session must end.
async fn read(
    shared: &Shared,
    session: &Session,
    mut inbound: Box<Streaming<v1::AgentMessage>>,
    batches: mpsc::Sender<Box<v1::StatusBatch>>,
) -> Status {
    let silence = shared.heartbeat_interval * MAX_MISSED_HEARTBEATS;
    loop {
        let message = match tokio::time::timeout(silence, inbound.message()).await {
            Ok(Ok(Some(message))) => message.message,
            Ok(Ok(None)) => return unavailable("the agent closed the session"),
            Ok(Err(status)) => {
                return unavailable(format!("connection lost: {}", status.message()));
            }
            // A heartbeat may have arrived on another session of the same agent process.
            Err(_) if session.silence() < silence => continue,
            Err(_) => return unavailable(format!("no heartbeat received for {silence:?}")),
        };
        shared.table.record_heartbeat(session, &shared.registry.heartbeats());
        match message {
            Some(FromAgent::Status(batch)) => {
                // Never block here: that would delay the heartbeats that follow on the stream.
                if let Err(refused) = batches.try_send(Box::new(batch)) {
                    let ack = refuse(&refused.into_inner());
                    if session.send(ToAgent::StatusAck(ack)).await.is_none() {
                        return session.reason();
                    }
                }
            }
            Some(FromAgent::Usage(report)) => {
                shared.registry.metrics().put(&session.node, messages::node_usage(report));
            }
            Some(FromAgent::Probes(report)) => {
                let now = std::time::Instant::now();
                shared.registry.heartbeats().probes.record(&session.node, report.answers, now);
            }
            Some(FromAgent::Holding(holding)) => session.receive_holding(holding),
            Some(FromAgent::Heartbeat(_)) | None => {}
            Some(FromAgent::Register(_)) => return bad_request("duplicate Register message"),
        }
    }
}

/// Sends leadership changes to the agent. While this master is the leader, also writes the Node and
/// sends assignments.
async fn follow(shared: &Shared, session: &Session, registration: &Registration) -> Status {
    let mut changes = shared.store.leadership();
    loop {
        // Limit concurrency: thousands of sessions may resync after a leader change.
        let mut sync = SyncPermit::take(&shared.sync_permits).await;
        let now = changes.borrow_and_update().clone();
        if now.ready.is_some() {
            tokio::select! {
                () = sync.wait_for(assignments::caught_up(shared)) => {}
                more = changes.changed() => match more {
                    Ok(()) => continue,
                    Err(_) => return unavailable(SHUTDOWN_MESSAGE),
                }
            }
        }
        let news = ToAgent::Leadership(leadership(&now));
        if sync.wait_for(session.send(news)).await.is_none() {
            return session.reason();
        }
        let Some(term) = now.ready else {
            drop(sync);
            if session.is_too_old {
                return admission::refuse_too_old(shared, &session.node);
            }
            while *changes.borrow() == now {
                session.leadership_changed.notified().await;
            }
            continue;
        };
        let lead = async {
            // Skip the write if possible: a new leader handles thousands of nodes at once, and
            // nearly all are unchanged.
            if !registration.is_written(&shared.registry) {
                sync.release();
                let permit = shared.registrations.acquire().await;
                if !Box::pin(registration.write(shared, term)).await {
                    return unavailable("another agent has claimed this node; retry");
                }
                drop(permit);
                // Wait for the cache, so that the first assignments include the Node just written.
                assignments::caught_up(shared).await;
            }
            if session.is_too_old {
                sync.release();
                return Box::pin(admission::refuse_when_due(shared, &session.node)).await;
            }
            Box::pin(assignments::send(shared, session, term, sync)).await
        };
        tokio::select! {
            more = async { changes.wait_for(|next| *next != now).await.is_ok() } => {
                if !more {
                    return unavailable(SHUTDOWN_MESSAGE);
                }
            }
            reason = Box::pin(lead) => return reason,
        }
    }
}
