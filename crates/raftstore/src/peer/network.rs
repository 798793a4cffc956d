//! Raft RPC client: openraft's network traits (AppendEntries, votes, snapshots, leadership
//! transfer) over the peer connections.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_net_util::never_sent;
use quorate_proto::peer as pb;
use quorate_store::MemberId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::snapshot::{self, Snapshot};
use super::{Client, Generation, Peer, Peers};
use crate::fatal::Fatal;
use crate::raft::codec::{self, Malformed};
use crate::raft::running_clock::timeout;
use crate::raft::types::{MemberNode, TypeConfig, Vote};
use crate::recovery::repair::vote_guard::VoteGuard;
use crate::state::SnapshotData;

type RpcError = RPCError<TypeConfig>;
type Request = AppendEntriesRequest<TypeConfig>;

/// Maximum number of AppendEntries requests in flight to one member.
const MAX_APPENDS_IN_FLIGHT: usize = 64;
/// A replication stream is dropped if a reply takes longer than this.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// A heartbeat stream is dropped if a reply takes longer than this: over twice the supported
/// round-trip time.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(225);

/// Creates the RPC clients for openraft's tasks.
pub(crate) struct NetworkFactory {
    pub peers: Arc<Peers>,
    pub id: MemberId,
    /// Whether this member's CORRUPT alarm is active.
    pub corrupt: Arc<AtomicBool>,
    pub guard: VoteGuard,
    pub fatal: Fatal,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// Uses the bulk connection.
    Replication,
    /// Uses the urgent connection.
    Heartbeat,
}

impl NetworkFactory {
    fn network(&self, target: MemberId, node: &MemberNode, purpose: Purpose) -> Network {
        Network {
            peers: Arc::clone(&self.peers),
            corrupt: Arc::clone(&self.corrupt),
            guard: self.guard.clone(),
            fatal: self.fatal.clone(),
            id: self.id,
            target,
            peer: self.peers.get(target, node),
            purpose,
            stream: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: MemberId, node: &MemberNode) -> Network {
        self.network(target, node, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, node: &MemberNode) -> Network {
        self.network(target, node, Purpose::Heartbeat)
    }
}

/// The Raft RPC client for one member.
pub(crate) struct Network {
    peers: Arc<Peers>,
    corrupt: Arc<AtomicBool>,
    guard: VoteGuard,
    fatal: Fatal,
    id: MemberId,
    target: MemberId,
    /// An error if the member's URL is invalid.
    peer: Result<Arc<Peer>, Status>,
    purpose: Purpose,
    /// The open append stream. It is reused across openraft's sessions, which end after every
    /// heartbeat and whenever writes pause.
    stream: Option<AppendStream>,
}

/// openraft does not notice a panic in the task that owns this client, and would lead on without
/// replicating to the member.
impl Drop for Network {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.fatal.signal(format!("the Raft task for member {} panicked", self.target));
        }
    }
}

struct AppendStream {
    generation: Generation,
    requests: mpsc::Sender<pb::AppendRequest>,
    replies: Streaming<pb::AppendReply>,
}

fn rpc_error(status: &Status) -> RpcError {
    if never_sent(status).is_some() {
        return RPCError::Unreachable(Unreachable::from_string(status.message()));
    }
    RPCError::Network(NetworkError::from_string(status))
}

fn stream_closed() -> RpcError {
    rpc_error(&Status::unavailable("the append stream was closed"))
}

fn malformed(error: Malformed) -> RpcError {
    RPCError::Network(NetworkError::from_string(error))
}

impl Network {
    fn peer(&self) -> Result<Arc<Peer>, RpcError> {
        self.peer.clone().map_err(|status| rpc_error(&status))
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> RpcError {
        RPCError::Timeout(Timeout { action, id: self.id, target: self.target, timeout })
    }

    /// Makes one call on the urgent connection, with openraft's timeout.
    async fn call<T, F>(
        &self,
        action: RPCTypes,
        option: &RPCOption,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let client = self.peer()?.urgent();
        let limit = option.hard_ttl();
        match timeout(limit, call(client)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(self.timeout(action, limit)),
        }
    }

    /// Opens the append stream. `first` is sent without waiting for the peer's response, so that
    /// heartbeats still arrive when responses take longer than `limit`.
    async fn open_stream(
        &self,
        first: Option<Request>,
        limit: Duration,
    ) -> Result<AppendStream, RpcError> {
        let peer = self.peer()?;
        let generation = peer.generation();
        let mut client = match self.purpose {
            Purpose::Replication => peer.bulk(),
            Purpose::Heartbeat => peer.urgent(),
        };
        let (requests, outgoing) = mpsc::channel(MAX_APPENDS_IN_FLIGHT);
        if let Some(first) = first {
            // Cannot fail: the channel is still empty.
            let _ = requests.try_send(codec::append_request_to(first));
        }
        let open = client.append(ReceiverStream::new(outgoing));
        match timeout(limit, open).await {
            Ok(Ok(response)) => {
                Ok(AppendStream { generation, requests, replies: response.into_inner() })
            }
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(self.timeout(RPCTypes::AppendEntries, limit)),
        }
    }
}

/// One of openraft's sessions on the append stream.
struct Session<'s, S> {
    network: &'s mut Network,
    input: S,
    /// Owned by the session while replies are outstanding. Dropping a session midway thus closes
    /// the stream, so that no reply reaches the wrong session.
    stream: Option<AppendStream>,
    /// Timeout for each reply.
    limit: Duration,
    outstanding: usize,
    exhausted: bool,
    failed: bool,
}

impl<S: Stream<Item = Request> + Unpin> Session<'_, S> {
    async fn next(&mut self) -> Option<Result<AppendResult<TypeConfig>, RpcError>> {
        if self.failed {
            return None;
        }
        let step = self.step().await;
        // The peer closes the stream after any reply other than a successful match.
        match &step {
            Some(Ok(Ok(_))) => {}
            None => {
                if self.outstanding == 0 {
                    self.network.stream = self.stream.take();
                }
            }
            Some(_) => {
                self.failed = true;
                self.stream = None;
            }
        }
        step
    }

    async fn step(&mut self) -> Option<Result<AppendResult<TypeConfig>, RpcError>> {
        loop {
            if self.exhausted && self.outstanding == 0 {
                return None;
            }
            let stream = self.stream.as_mut()?;
            tokio::select! {
                biased;
                reply = timeout(self.limit, stream.replies.message()),
                    if self.outstanding > 0 =>
                {
                    self.outstanding -= 1;
                    return Some(match reply {
                        Ok(Ok(Some(reply))) => codec::append_reply_from(reply).map_err(malformed),
                        Ok(Ok(None)) => Err(stream_closed()),
                        Ok(Err(status)) => Err(rpc_error(&status)),
                        Err(_) => Err(self.network.timeout(RPCTypes::AppendEntries, self.limit)),
                    });
                }
                request = self.input.next(), if !self.exhausted && self.outstanding < MAX_APPENDS_IN_FLIGHT => {
                    let Some(request) = request else {
                        self.exhausted = true;
                        continue;
                    };
                    let request = codec::append_request_to(request);
                    if stream.requests.send(request).await.is_err() {
                        return Some(Err(stream_closed()));
                    }
                    self.outstanding += 1;
                }
            }
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: Request,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let input = futures::stream::once(std::future::ready(request));
        let mut replies = self.stream_append(input, option).await?;
        replies.next().await.unwrap_or_else(|| Err(stream_closed()))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = Request> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let limit = match self.purpose {
                Purpose::Replication => self.peers.timers.scale(APPEND_TIMEOUT),
                Purpose::Heartbeat if self.peers.heartbeats_paused.load(Relaxed) => {
                    let reason = "heartbeats are paused because no quorum responds";
                    return Err(RPCError::Network(NetworkError::from_string(reason)));
                }
                Purpose::Heartbeat => self.peers.timers.scale(HEARTBEAT_TIMEOUT),
            };
            // The input may end before its first request, and panics if it is polled again.
            let (mut input, mut outstanding) = (input.fuse(), 0);
            let peer = self.peer()?;
            let is_current = |open: &AppendStream| open.generation == peer.generation();
            let stream = match self.stream.take().filter(is_current) {
                Some(stream) => stream,
                None => {
                    // Do not connect until there is a request to send.
                    let first = input.next().await;
                    outstanding = usize::from(first.is_some());
                    self.open_stream(first, limit).await?
                }
            };
            let session = Session {
                network: self,
                input,
                stream: Some(stream),
                limit,
                outstanding,
                exhausted: false,
                failed: false,
            };
            let replies = futures::stream::unfold(session, |mut session| async move {
                let reply = session.next().await?;
                Some((reply, session))
            });
            Ok(Box::pin(replies.fuse()) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.guard.check(request.last_log_id).map_err(|status| rpc_error(&status))?;
        let mut request = codec::vote_request_to(&request);
        request.leadership_transfer |=
            request.vote.is_some_and(|vote| self.peers.ignores_lease(vote.term));
        let vote = |mut client: Client| async move { client.vote(request).await };
        codec::vote_reply_from(self.call(RPCTypes::Vote, &option, vote).await?).map_err(malformed)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.guard.check(request.last_log_id).map_err(|status| rpc_error(&status))?;
        let request = codec::vote_request_to(&request);
        let pre_vote = |mut client: Client| async move { client.pre_vote(request).await };
        codec::vote_reply_from(self.call(RPCTypes::Vote, &option, pre_vote).await?)
            .map_err(malformed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.corrupt.load(Relaxed) {
            let reason = "refusing to send a snapshot: this member is corrupt";
            return Err(RPCError::Unreachable(Unreachable::from_string(reason)).into());
        }
        let peer = self.peer().map_err(StreamingError::from)?;
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(&self.peers, &peer, vote, snapshot, self.fatal.clone()) => {
                let reply = sent.map_err(|status| rpc_error(&status))?;
                Ok(SnapshotResponse::new(codec::vote_from(reply.vote).map_err(malformed)?))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        use openraft::raft::TransferLeaderError as E;
        let expected_last = request.last_log_id().copied();
        let expected_vote = *request.from_leader();
        let message = pb::TransferRequest {
            from: Some(codec::vote_to(&expected_vote)),
            to: *request.to_node_id(),
            last: expected_last.map(codec::log_id_to),
        };
        let transfer = |mut client: Client| async move { client.transfer_leader(message).await };
        let reply = self.call(RPCTypes::TransferLeader, &option, transfer).await?;
        if reply.refusal.is_empty() {
            return Ok(Ok(()));
        }
        Ok(Err(if reply.vote_changed {
            let actual = codec::vote_from(reply.actual_vote).map_err(malformed)?;
            E::VoteChanged { expected: expected_vote, actual }
        } else {
            let actual = reply.actual_last.map(codec::log_id_from);
            E::LogNotFlushed { expected: expected_last, actual }
        }))
    }
}

#[cfg(test)]
#[path = "network_test.rs"]
mod tests;
