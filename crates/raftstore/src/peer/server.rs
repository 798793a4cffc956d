//! Peer gRPC server: authenticates and handles calls from the other masters.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use quorate_proto::peer as pb;
use quorate_proto::peer::peer_server::{Peer, PeerServer};
use quorate_store::{Leadership, NEWEST_VERSION, StateHash};
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

use super::beacon::BeaconSender;
use super::failure_detector::silence;
use super::{forward_stream, listener, snapshot};
use crate::fatal::Fatal;
use crate::leases::Leases;
use crate::log::LogReader;
use crate::maintenance::quota::SpacePressure;
use crate::membership::{self, Members};
use crate::peer::query::QueryHandler;
use crate::raft::Raft;
use crate::raft::codec;
use crate::raft::read_state::read_state;
use crate::raft::types::{LogId, TypeConfig, Vote, contradicts};
use crate::reads::{ReadIndex, quorum};
use crate::recovery::repair::inspect::Findings;
use crate::recovery::repair::vote_guard::VoteGuard;
use crate::sign::Sign;
use crate::state::State;
use crate::write::forward::LocalProposer;

/// How long a lease request waits for a pending revocation of that lease.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// State shared by the RPC handlers.
#[derive(Clone)]
pub(crate) struct Handlers {
    pub raft: Raft,
    pub state: Arc<State>,
    pub proposer: Arc<LocalProposer>,
    pub reads: ReadIndex,
    pub leases: Leases,
    pub members: Members,
    pub answers: QueryHandler,
    /// This process's random ID; see `AliveReply`.
    pub process: u64,
    /// Whether this master may participate in Raft yet; see [`crate::membership::bootstrap`].
    pub admitted: watch::Receiver<bool>,
    /// Whether this master is shutting down.
    pub ends: watch::Receiver<bool>,
    /// Whether this master knows that the cluster exists, even if it has no data.
    pub joins: bool,
    pub space: Arc<SpacePressure>,
    pub log: LogReader,
    pub guard: VoteGuard,
    pub leadership: watch::Receiver<Leadership>,
    /// What the data directory holds, if this master runs on a scratch store.
    pub quarantine: Option<Findings>,
    pub fatal: Fatal,
    pub cancel: CancellationToken,
}

/// Serves until `handlers.cancel` fires.
pub(crate) async fn serve(handlers: Handlers, socket: quorate_host::Listener) -> io::Result<()> {
    let (peers, cancel) = (Arc::clone(&handlers.members.peers), handlers.cancel.clone());
    let service = PeerServer::new(handlers)
        .max_decoding_message_size(usize::MAX)
        .max_encoding_message_size(usize::MAX);
    let incoming = listener::incoming(socket, peers.tls.clone(), BeaconSender::start()?);
    tonic::transport::Server::builder()
        // h2 makes one system call per frame, and an entry can be up to 256 KiB.
        .max_frame_size(256 << 10)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .http2_keepalive_interval(Some(peers.timers.scale(super::KEEPALIVE_INTERVAL)))
        .http2_keepalive_timeout(Some(peers.timers.scale(super::KEEPALIVE_TIMEOUT)))
        .add_service(InterceptedService::new(service, move |request: Request<()>| {
            if let Some(gate) = &peers.tls {
                listener::check_master(gate, &request)?;
            }
            peers.credentials.check(&request)?;
            peers.callers.record(&request);
            Ok(request)
        }))
        .serve_with_incoming_shutdown(incoming, cancel.cancelled_owned())
        .await
        .map_err(io::Error::other)
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft has stopped: {error}"))
}

fn unreadable(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("cannot read the state: {error}"))
}

#[tonic::async_trait]
impl Peer for Handlers {
    type AppendStream = BoxStream<pb::AppendReply>;
    type ForwardsStream = BoxStream<pb::ForwardReply>;
    type AliveStream = BoxStream<pb::AliveReply>;
    type ReadIndexStream = BoxStream<pb::ReadIndexReply>;
    type ConfirmStream = BoxStream<pb::Confirmation>;
    type ImageStream = BoxStream<pb::ImageChunk>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.admitted()?;
        let requests = request.into_inner().scan(self.clone(), |this, request| {
            let request =
                request.inspect_err(|status| tracing::debug!(%status, "append stream closed"));
            std::future::ready(request.ok().and_then(|request| this.append_request(request)))
        });
        let replies = self.raft.stream_append(requests);
        let replies = replies.map(|result| result.map(codec::append_reply_to).map_err(stopped));
        Ok(self.while_running(replies))
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let request = self.vote_request(request.into_inner()).await?;
        let response = self.raft.vote(request).await.map_err(stopped)?;
        Ok(Response::new(codec::vote_reply_to(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let request = self.vote_request(request.into_inner()).await?;
        let response = self.raft.pre_vote(request).await.map_err(stopped)?;
        Ok(Response::new(codec::vote_reply_to(&response)))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferReply>, Status> {
        self.admitted()?;
        use openraft::raft::{TransferLeaderError as E, TransferLeaderRequest};
        let request = request.into_inner();
        // Only the target refuses. Other members get the request too, so that they can vote for the
        // target immediately.
        let is_unfit = self.state.corrupt.load(Relaxed) || self.guard.doubt().is_some();
        if request.to == self.members.id && is_unfit {
            return Err(Status::failed_precondition("this member's data is corrupt"));
        }
        let from = codec::vote_from(request.from)?;
        let last = request.last.map(codec::log_id_from);
        let request = TransferLeaderRequest::<TypeConfig>::new(from, request.to, last);
        let reply = match self.raft.handle_transfer_leader(request).await.map_err(stopped)? {
            Ok(()) => pb::TransferReply::default(),
            Err(error) => {
                let mut reply =
                    pb::TransferReply { refusal: error.to_string(), ..Default::default() };
                match error {
                    E::VoteChanged { actual, .. } => {
                        reply.vote_changed = true;
                        reply.actual_vote = Some(codec::vote_to(&actual));
                    }
                    E::LogNotFlushed { actual, .. } => {
                        reply.actual_last = actual.map(codec::log_id_to);
                    }
                }
                reply
            }
        };
        Ok(Response::new(reply))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        self.admitted()?;
        let (vote, snapshot) = snapshot::receive(&self.state, request.into_inner()).await?;
        self.check_leader(vote, snapshot.meta.last_log_id.into_iter())?;
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(Response::new(pb::SnapshotReply { vote: Some(codec::vote_to(&response.vote)) }))
    }

    async fn forwards(
        &self,
        request: Request<Streaming<pb::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardsStream>, Status> {
        let requests = request.into_inner().take_until(self.cancel.clone().cancelled_owned());
        let proposer = Arc::clone(&self.proposer);
        Ok(Response::new(Box::pin(forward_stream::serve(requests, move |request| {
            let proposer = Arc::clone(&proposer);
            async move { proposer.handle(request).await }
        }))))
    }

    async fn forward(
        &self,
        _request: Request<pb::ForwardRequest>,
    ) -> Result<Response<pb::ForwardReply>, Status> {
        Err(Status::unimplemented("use the stream Forwards"))
    }

    async fn read_index(
        &self,
        request: Request<Streaming<pb::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStream>, Status> {
        let (raft, reads) = (self.raft.clone(), self.reads.clone());
        Ok(self.while_running(request.into_inner().then(move |request| {
            let (raft, reads) = (raft.clone(), reads.clone());
            async move {
                if let Some(said) = request?.confirmation
                    && let Some(index) = quorum::confirmed_index(&raft, said).await
                {
                    return Ok(pb::ReadIndexReply { index });
                }
                let index = reads.leader_index().await.map_err(Status::unavailable)?;
                Ok(pb::ReadIndexReply { index })
            }
        })))
    }

    async fn confirm(
        &self,
        request: Request<Streaming<pb::ConfirmRequest>>,
    ) -> Result<Response<Self::ConfirmStream>, Status> {
        self.admitted()?;
        let raft = self.raft.clone();
        Ok(self.while_running(request.into_inner().then(move |request| {
            let raft = raft.clone();
            async move {
                request?;
                quorum::confirmation(&raft).await.map_err(stopped)
            }
        })))
    }

    async fn lease(
        &self,
        request: Request<pb::LeaseRequest>,
    ) -> Result<Response<pb::LeaseReply>, Status> {
        let answer = self.leases.handle(request.into_inner());
        match tokio::time::timeout(LEASE_TIMEOUT, answer).await {
            Ok(answer) => answer.map(Response::new),
            Err(_) => Err(Status::unavailable("timed out waiting for a pending lease revocation")),
        }
    }

    async fn admin(
        &self,
        request: Request<pb::AdminRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let change = request.into_inner().change;
        let change = change.ok_or_else(|| Status::invalid_argument("unknown membership change"))?;
        Ok(Response::new(membership::encode(self.members.change(change).await)))
    }

    async fn state(
        &self,
        _request: Request<pb::StateRequest>,
    ) -> Result<Response<pb::StateReply>, Status> {
        // Read before the log, so that entries that arrive meanwhile show in at least one of them.
        let doubt = self.guard.doubt();
        let (vote, last, silence) = read_state(&self.raft, |state| {
            (*state.vote_ref(), state.log_ids.last().copied(), silence(state))
        })
        .await
        .map_err(stopped)?;
        let instances = self.state.machine.instances().map_err(unreadable)?.into_iter();
        let (applied, StateHash { revision, content }) = self.state.position();
        let (vote, last, doubt) = match &self.quarantine {
            Some(found) => (found.log.vote.unwrap_or(vote), found.last(), found.log.doubt),
            None => (vote, last, doubt),
        };
        Ok(Response::new(pb::StateReply {
            member: *self.raft.node_id(),
            vote: Some(codec::vote_to(&vote)),
            last: last.map(codec::log_id_to),
            initialized: self.raft.is_initialized().await.map_err(stopped)?,
            instances: instances
                .map(|(member, instance)| pb::Instance { member, instance })
                .collect(),
            membership: Some(codec::membership_to(&self.state.membership())),
            membership_index: self.state.membership_index(),
            admitted: *self.admitted.borrow(),
            ends: *self.ends.borrow(),
            joins: self.joins,
            silence_ms: u64::try_from(silence.as_millis()).unwrap_or(u64::MAX),
            revision,
            content,
            newest_version: NEWEST_VERSION,
            suspected_term: self.members.peers.suspected_term(),
            space_pressure: self.space.own_pressure(),
            disk_low: self.space.is_disk_low(),
            corrupt: self.state.corrupt.load(Relaxed),
            applied: applied.map(codec::log_id_to),
            doubt: doubt.map(Into::into),
            leads: self.leadership.borrow().ready.is_some(),
        }))
    }

    async fn image(
        &self,
        _request: Request<pb::ImageRequest>,
    ) -> Result<Response<Self::ImageStream>, Status> {
        if self.state.corrupt.load(Relaxed) {
            return Err(Status::failed_precondition("this member's data is corrupt too"));
        }
        let snapshot = self.state.image().await.map_err(unreadable)?;
        let chunks = ReceiverStream::new(snapshot.chunks).map(|chunk| match chunk {
            Ok(data) => Ok(pb::ImageChunk { data }),
            Err(error) => Err(Status::internal(error.to_string())),
        });
        Ok(self.while_running(chunks))
    }

    async fn alive(
        &self,
        _request: Request<pb::AliveRequest>,
    ) -> Result<Response<Self::AliveStream>, Status> {
        // After the first item the stream stays idle; its end signals that this process is gone.
        let first = futures::stream::iter([Ok(pb::AliveReply { process: self.process })]);
        let silence = first.chain(futures::stream::pending());
        Ok(self.while_running(silence))
    }

    async fn ask(
        &self,
        request: Request<pb::AskRequest>,
    ) -> Result<Response<pb::AskReply>, Status> {
        self.answers.handle(request.into_inner()).await.map(Response::new)
    }
}

impl Handlers {
    /// Wraps a response stream so that it ends when this master shuts down.
    fn while_running<T>(
        &self,
        answers: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> Response<BoxStream<T>> {
        Response::new(Box::pin(answers.take_until(self.cancel.clone().cancelled_owned())))
    }

    /// `None` ends the stream.
    fn append_request(
        &self,
        request: pb::AppendRequest,
    ) -> Option<AppendEntriesRequest<TypeConfig>> {
        let request = codec::append_request_from(request)
            .inspect_err(
                |error| tracing::error!(%error, "rejected a malformed AppendEntries request"),
            )
            .ok()?;
        let ids = request.entries.iter().map(|entry| entry.log_id).chain(request.prev_log_id);
        self.check_leader(request.vote, ids).ok()?;
        Some(request)
    }

    async fn vote_request(
        &self,
        request: pb::VoteRequest,
    ) -> Result<VoteRequest<TypeConfig>, Status> {
        self.admitted()?;
        self.guard.check(request.last.map(codec::log_id_from))?;
        let own = read_state(&self.raft, |state| *state.vote_ref()).await.map_err(stopped)?;
        Ok(codec::vote_request_from(request, own)?)
    }

    /// Refuses a leader whose log, of which `ids` are a part, lacks the last entry applied here. Raft
    /// itself refuses a deposed leader, whose log may rightly differ.
    fn check_leader(
        &self,
        leader: Vote,
        mut ids: impl Iterator<Item = LogId>,
    ) -> Result<(), Status> {
        let term = leader.leader_id.term;
        if let (Some(applied), _) = self.state.position()
            && ids.any(|id| contradicts(id, applied))
            && term >= self.log.term().max(applied.leader_id.term)
        {
            self.fatal.signal_damage(Sign::Contradicted { term, index: applied.index });
        }
        match self.fatal.sign() {
            Some(sign @ Sign::Contradicted { .. }) => {
                Err(Status::failed_precondition(sign.to_string()))
            }
            _ => Ok(()),
        }
    }

    fn admitted(&self) -> Result<(), Status> {
        if *self.admitted.borrow() {
            return Ok(());
        }
        Err(Status::unavailable(
            "this master's data directory is empty or damaged, so it takes no part in Raft yet",
        ))
    }
}
