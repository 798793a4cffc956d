//! Simulated network: delivers Raft RPCs between masters with latency, loss and partitions.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::OptionalSend;
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use quorate_store::MemberId;

use super::storage::SnapshotRecords;
use super::{Process, Raft, Simulated, Vote, World};
use crate::raft::types::MemberNode;

type RpcError = RPCError<Simulated>;
type Snapshot = openraft::type_config::alias::SnapshotOf<Simulated, SnapshotRecords>;

/// One-way message latency, in microseconds.
const LATENCY: std::ops::Range<u64> = 50..1_500;

/// How long a snapshot transfer may take.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);

/// The network as seen by one process of one master.
#[derive(Clone)]
pub(super) struct SimulatedNetwork {
    pub world: Arc<World>,
    pub from: MemberId,
    pub process: u64,
}

/// A one-way link to another master.
pub(super) struct Link {
    network: SimulatedNetwork,
    to: MemberId,
}

impl RaftNetworkFactory<Simulated> for SimulatedNetwork {
    type Network = Link;

    async fn new_client(&mut self, to: MemberId, _: &MemberNode) -> Link {
        Link { network: self.clone(), to }
    }
}

impl Link {
    /// Simulates one-way delivery, and returns whether the message arrives.
    async fn carry(&self, from: MemberId, to: MemberId) -> bool {
        let world = &self.network.world;
        tokio::time::sleep(world.delay(LATENCY)).await;
        let loss = *world.loss.lock();
        !world.cut.lock().contains(&(from, to)) && !world.chance(loss)
    }

    fn silence(&self, action: RPCTypes, timeout: Duration) -> RpcError {
        let (id, target) = (self.network.from, self.to);
        RPCError::Timeout(Timeout { action, id, target, timeout })
    }

    /// Simulates an RPC, with the same timeout as a real one.
    async fn call<T, E: std::error::Error + 'static>(
        &self,
        action: RPCTypes,
        timeout: Duration,
        ask: impl AsyncFnOnce(Raft) -> Result<T, E>,
    ) -> Result<T, RpcError> {
        let (world, from, to) = (&self.network.world, self.network.from, self.to);
        let exchange = async {
            let sent = world.is_alive(from, self.network.process) && self.carry(from, to).await;
            if !sent {
                return std::future::pending().await;
            }
            let Some(Process { number, raft, .. }) = world.alive(to) else {
                // The target is down, so the connection is refused.
                let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
                return Err(RPCError::Unreachable(Unreachable::new(&refused)));
            };
            let answer = ask(raft).await;
            let heard = world.is_alive(to, number)
                && self.carry(to, from).await
                && world.is_alive(from, self.network.process);
            if !heard {
                return std::future::pending().await;
            }
            answer.map_err(|error| RPCError::Network(NetworkError::from_string(error)))
        };
        match tokio::time::timeout(timeout, exchange).await {
            Ok(answer) => answer,
            Err(_) => Err(self.silence(action, timeout)),
        }
    }
}

impl RaftNetworkV2<Simulated> for Link {
    type SnapshotData = SnapshotRecords;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Simulated>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Simulated>, RpcError> {
        self.call(RPCTypes::AppendEntries, option.soft_ttl(), async move |raft: Raft| {
            raft.append_entries(request).await
        })
        .await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Simulated>,
        option: RPCOption,
    ) -> Result<VoteResponse<Simulated>, RpcError> {
        self.call(RPCTypes::Vote, option.soft_ttl(), async move |raft: Raft| {
            raft.vote(request).await
        })
        .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Simulated>,
        option: RPCOption,
    ) -> Result<VoteResponse<Simulated>, RpcError> {
        self.call(RPCTypes::Vote, option.soft_ttl(), async move |raft: Raft| {
            raft.pre_vote(request).await
        })
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Simulated>, StreamingError<Simulated>> {
        // A real stalled connection fails long before openraft's timeout.
        let timeout = option.soft_ttl().min(SNAPSHOT_TIMEOUT);
        let sent = self.call(RPCTypes::InstallSnapshot, timeout, async move |raft: Raft| {
            raft.install_full_snapshot(vote, snapshot).await
        });
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sent => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Simulated>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Simulated>, RpcError> {
        self.call(RPCTypes::TransferLeader, option.soft_ttl(), async move |raft: Raft| {
            raft.handle_transfer_leader(request).await
        })
        .await
    }
}
