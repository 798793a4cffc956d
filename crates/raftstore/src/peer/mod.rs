//! Peer transport: gRPC between masters, on a dedicated port.
//!
//! There are two connections per peer: one for log replication, which may carry megabytes, and one
//! for small latency-sensitive messages (heartbeats, votes, forwarded writes, ReadIndex). A
//! snapshot transfer opens a third. Heartbeats and votes therefore never queue behind bulk data.
//! Each follower also has a connection on which it receives the leader's [`beacon`]s.

mod beacon;
mod channels;
mod credentials;
pub(crate) mod failure_detector;
mod forward_stream;
pub(crate) mod heartbeat;
mod listener;
pub(crate) mod network;
pub(crate) mod presence;
pub(crate) mod query;
pub(crate) mod server;
mod snapshot;
pub(crate) mod suspicion;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_host::Dial as _;
use quorate_net_util::ProbeResult;
use quorate_pki::{Gate, Refusal};
use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::{StateReply, StateRequest};
use quorate_store::MemberId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::error::RaftStoreError;
use crate::raft::timers::Timers;
use crate::raft::types::{MemberInfo, MemberNode};
pub(crate) use channels::Generation;
use channels::LiveChannels;
use credentials::Credentials;
pub(crate) use credentials::{MEMBER_HEADER, outdated_request};
pub(crate) use forward_stream::ForwardError;
use forward_stream::ForwardStream;
use presence::Callers;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Idle time after which a connection is pinged.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a ping response after which a connection is closed.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) type Client = PeerClient<InterceptedService<Channel, Credentials>>;

/// A connection, with or without TLS.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Io for S {}

/// The connections to one member.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: MemberId,
    url: String,
    credentials: Credentials,
    channels: LiveChannels,
    /// The write forwarding stream. The lock is held while it is being opened.
    forwards: tokio::sync::Mutex<Option<(Generation, Arc<ForwardStream>)>>,
    /// The term in which this master suspects the peer of having failed as leader; 0 for none. An
    /// early election needs a quorum of such suspicions.
    suspected_term: AtomicU64,
    #[cfg(test)]
    beacons: AtomicU64,
}

impl Peer {
    /// Whether the peer had exited or stopped responding when this master last followed it.
    pub(crate) fn is_suspected(&self) -> bool {
        self.suspected_term.load(Ordering::Relaxed) != 0
    }

    fn client(&self, channel: Channel) -> Client {
        PeerClient::with_interceptor(channel, self.credentials.clone())
            // Requests are bounded in size, but a response holds everything that a transaction
            // read.
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX)
    }

    /// A client on the replication connection.
    pub(crate) fn bulk(&self) -> Client {
        self.client(self.channels.current().bulk.clone())
    }

    /// A client on the connection for small, latency-sensitive messages.
    pub(crate) fn urgent(&self) -> Client {
        self.client(self.channels.current().urgent.clone())
    }

    /// A client on a new connection, for a snapshot transfer.
    pub(crate) fn separate(&self) -> Client {
        self.client(self.channels.current().endpoint.dial_lazy())
    }

    /// The generation of the connections that new calls use.
    pub(crate) fn generation(&self) -> Generation {
        self.channels.current().generation
    }

    /// Probes the peer's port with a TCP handshake.
    async fn probe(&self, timeout: Duration) -> ProbeResult {
        ProbeResult::probe(self.channels.endpoint.uri(), timeout).await
    }
}

/// The connection pool for all other members.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) credentials: Credentials,
    pub(crate) timers: Timers,
    pub(crate) callers: Callers,
    /// Number of outgoing snapshot transfers in progress.
    pub(crate) transfers: AtomicU64,
    /// Set once a peer has refused this master's certificate as revoked.
    revoked: AtomicBool,
    /// Set while this leader pauses heartbeats so that its followers can elect another; see
    /// [`heartbeat`].
    heartbeats_paused: AtomicBool,
    tls: Option<Gate>,
    /// The runtime that drives the connections, whichever runtime uses them first.
    runtime: Handle,
    peers: Mutex<HashMap<MemberId, Arc<Peer>>>,
    /// The latest term whose leader was detected as failed; 0 for none.
    gone_term: AtomicU64,
}

impl Peers {
    /// Records that the leader of `term` has failed, so that vote requests for the next term may
    /// ignore its lease.
    pub(crate) fn leader_gone(&self, term: u64) {
        self.gone_term.fetch_max(term, Ordering::Relaxed);
    }

    /// The latest term whose leader this master suspects; 0 for none.
    fn suspected_term(&self) -> u64 {
        let peers = self.peers.lock();
        peers.values().map(|peer| peer.suspected_term.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// Whether an election for `term` may ignore the previous leader's lease.
    pub(crate) fn ignores_lease(&self, term: u64) -> bool {
        let gone = self.gone_term.load(Ordering::Relaxed);
        gone != 0 && term == gone + 1
    }

    /// Whether this master's certificate was revoked, which happens when it is removed.
    pub(crate) fn is_revoked(&self) -> bool {
        self.revoked.load(Ordering::Relaxed)
    }

    /// Must be called on the runtime that is to drive the connections.
    pub(crate) fn new(
        cluster_id: &str,
        tls: Option<Gate>,
        timers: Timers,
    ) -> Result<Arc<Self>, RaftStoreError> {
        Ok(Arc::new(Self {
            credentials: Credentials::new(cluster_id)?,
            timers,
            callers: Callers::default(),
            transfers: AtomicU64::new(0),
            revoked: AtomicBool::new(false),
            heartbeats_paused: AtomicBool::new(false),
            tls,
            runtime: Handle::current(),
            peers: Mutex::new(HashMap::new()),
            gone_term: AtomicU64::new(0),
        }))
    }

    /// The connections to a member, recreated if its address has changed.
    pub(crate) fn get(&self, id: MemberId, info: &MemberInfo) -> Result<Arc<Peer>, Status> {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(&id)
            && peer.url == info.peer_url
        {
            return Ok(Arc::clone(peer));
        }
        let peer = Arc::new(self.create(id, &info.peer_url)?);
        peers.insert(id, Arc::clone(&peer));
        Ok(peer)
    }

    /// Calls all `members` concurrently. Omits those that fail or exceed `timeout`, which is scaled
    /// by the heartbeat interval.
    pub(crate) async fn ask_all<'a, T, F>(
        &self,
        members: impl IntoIterator<Item = (MemberId, &'a MemberNode)>,
        timeout: Duration,
        ask: impl Fn(Client) -> F,
    ) -> Vec<(MemberId, T)>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let asked = members.into_iter().map(|(id, info)| {
            let answer = self.get(id, info).map(|peer| ask(peer.urgent()));
            async move {
                let reply =
                    tokio::time::timeout(self.timers.scale(timeout), answer.ok()?).await.ok()?;
                let known = reply.inspect_err(|status| {
                    tracing::debug!(member = id, %status, "peer request failed");
                    if status.message() == Refusal::Revoked.to_string() {
                        self.revoked.store(true, Ordering::Relaxed);
                    }
                });
                Some((id, known.ok()?.into_inner()))
            }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Queries the state of `members`, omitting those that fail or exceed `timeout`.
    pub(crate) async fn states<'a>(
        &self,
        members: impl IntoIterator<Item = (MemberId, &'a MemberNode)>,
        timeout: Duration,
    ) -> Vec<(MemberId, StateReply)> {
        let ask = |mut client: Client| async move { client.state(StateRequest {}).await };
        self.ask_all(members, timeout, ask).await
    }

    fn create(&self, id: MemberId, url: &str) -> Result<Peer, Status> {
        let endpoint = Endpoint::from_shared(url.to_owned())
            .map_err(|error| Status::invalid_argument(format!("peer address {url:?}: {error}")))?
            .connect_timeout(self.timers.scale(CONNECT_TIMEOUT))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.timers.scale(KEEPALIVE_INTERVAL))
            .keep_alive_timeout(self.timers.scale(KEEPALIVE_TIMEOUT))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(8 << 20);
        let tls = self.tls.as_ref().map(|gate| gate.tls().clone());
        let channels = LiveChannels::new(endpoint, tls, self.runtime.clone())
            .map_err(|error| Status::invalid_argument(format!("TLS for {url:?}: {error}")))?;
        Ok(Peer {
            id,
            url: url.to_owned(),
            credentials: self.credentials.clone(),
            channels,
            forwards: tokio::sync::Mutex::default(),
            suspected_term: AtomicU64::new(0),
            #[cfg(test)]
            beacons: AtomicU64::new(0),
        })
    }
}
