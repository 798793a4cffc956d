//! gRPC service `v3electionpb.Election`: leader election for etcd clients.
//!
//! The queue is read only in the range that the access check returns; the requested range could
//! include the reserved keys that hold password hashes and the token secret.

use bytes::Bytes;
use futures::stream::BoxStream;
use quorate_proto::etcd::v3electionpb as pb;
use quorate_proto::etcd::v3electionpb::election_server::Election;
use quorate_registry::LeaderLossSignal;
use quorate_store::{
    EventType, KeyRange, KeyValue, Op, PutRequest, Revision, StoreError, TxnRequest, WatchRequest,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::access::AccessGuard;
use crate::convert::{key_value, signed, unsigned};
use crate::error::store_status;
use crate::queue::{created_at, prefix};
use crate::{Etcd, error};

/// Responses buffered for a slow observer.
const OBSERVE_BUFFER: usize = 8;

type LeaderStream = BoxStream<'static, Result<pb::LeaderResponse, Status>>;

#[tonic::async_trait]
impl Election for Etcd {
    type ObserveStream = LeaderStream;

    async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Result<Response<pb::CampaignResponse>, Status> {
        let guard = self.guard(&request).await?;
        let r = request.into_inner();
        let (waiter, existing) = self.enqueue(&guard, &r.name, r.lease, r.value.clone()).await?;
        let leader = pb::LeaderKey {
            name: r.name,
            key: waiter.key.clone(),
            rev: signed(waiter.revision),
            lease: waiter.lease,
        };
        let changed = match existing {
            Some(kv) if kv.value != r.value => self.change_value(&guard, &leader, r.value).await?,
            _ => 0,
        };
        let revision = self.wait_turn(&waiter).await?.max(changed);
        Ok(Response::new(pb::CampaignResponse {
            header: self.header(revision),
            leader: Some(leader),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Result<Response<pb::ProclaimResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        let leader = r.leader.ok_or_else(no_leader_key)?;
        let change = self.change_value(&guard, &leader, r.value);
        let revision = self.within(&metadata, change).await?;
        Ok(Response::new(pb::ProclaimResponse { header: self.header(revision) }))
    }

    async fn leader(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<pb::LeaderResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        let allowed = guard.read(KeyRange::prefix(prefix(&r.name)))?;
        let found = self.within(&metadata, self.head(allowed)).await?;
        let leader = found.kvs.into_iter().next();
        let leader = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(self.leader_response(leader, found.revision)))
    }

    async fn observe(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<LeaderStream>, Status> {
        let guard = self.guard(&request).await?;
        let leader_loss = self.leader_loss(request.metadata()).await?;
        let allowed = guard.read(KeyRange::prefix(prefix(&request.into_inner().name)))?;
        let (sender, receiver) = mpsc::channel(OBSERVE_BUFFER);
        let observer = Observer { etcd: self.clone(), allowed, out: sender };
        // Task "etcd observe": exits when the stream closes; a failure is returned on the stream.
        tokio::spawn(observer.run(leader_loss));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn resign(
        &self,
        request: Request<pb::ResignRequest>,
    ) -> Result<Response<pb::ResignResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        let leader = r.leader.ok_or_else(no_leader_key)?;
        guard.write(&leader.key)?;
        let txn = TxnRequest {
            compare: vec![created_at(&leader.key, unsigned(leader.rev))],
            ..TxnRequest::delete(KeyRange::single(leader.key))
        };
        let done = self.within(&metadata, self.transact(txn)).await?;
        Ok(Response::new(pb::ResignResponse { header: self.header(done.revision) }))
    }
}

impl Etcd {
    async fn change_value(
        &self,
        guard: &AccessGuard,
        leader: &pb::LeaderKey,
        value: Bytes,
    ) -> Result<Revision, Status> {
        guard.write(&leader.key)?;
        let put = PutRequest {
            key: leader.key.clone(),
            value,
            lease: leader.lease,
            ..PutRequest::default()
        };
        let txn = TxnRequest {
            compare: vec![created_at(&leader.key, unsigned(leader.rev))],
            success: vec![Op::Put(put).into()],
            ..TxnRequest::default()
        };
        let done = self.transact_for(guard, txn).await?;
        if done.succeeded {
            Ok(done.revision)
        } else {
            Err(Status::unknown("election: not leader"))
        }
    }

    fn leader_response(&self, leader: KeyValue, revision: Revision) -> pb::LeaderResponse {
        pb::LeaderResponse { header: self.header(revision), kv: Some(key_value(leader)) }
    }
}

fn no_leader_key() -> Status {
    Status::invalid_argument("\"leader\" field must be provided")
}

/// Streams the current leader, every later leader and each value that they proclaim.
struct Observer {
    etcd: Etcd,
    /// The election's key range, as clipped by the access check.
    allowed: KeyRange,
    out: mpsc::Sender<Result<pb::LeaderResponse, Status>>,
}

/// Why an observer stopped: the client disconnected, or an error occurred.
enum Stop {
    Gone,
    Failed(Status),
}

impl Observer {
    async fn run(self, mut leader_loss: LeaderLossSignal) {
        let (cancel, out) = (self.etcd.cancel.clone(), self.out.clone());
        let stop = tokio::select! {
            stop = self.observe() => stop,
            () = out.closed() => Stop::Gone,
            () = leader_loss.lost() => Stop::Failed(error::no_leader()),
            () = cancel.cancelled() => Stop::Failed(error::stopped()),
        };
        if let Stop::Failed(status) = stop {
            // Best effort: if the channel is full, the client is not reading.
            let _ = out.try_send(Err(status));
        }
    }

    async fn observe(&self) -> Stop {
        loop {
            if let Err(stop) = self.observe_one().await {
                return stop;
            }
        }
    }

    /// Streams the current leader's values until its key is deleted. If there is no leader, waits
    /// for the first candidate.
    async fn observe_one(&self) -> Result<(), Stop> {
        let found = self.etcd.head(self.allowed.clone()).await.map_err(Stop::Failed)?;
        let from = found.revision + 1;
        let leader = found.kvs.into_iter().next();
        let range = match &leader {
            Some(leader) => KeyRange::single(leader.key.clone()),
            None => self.allowed.clone(),
        };
        let led = leader.is_some();
        if let Some(leader) = leader {
            self.send_leader(leader, found.revision).await?;
        }
        let request = WatchRequest { range, start_revision: from, ..WatchRequest::default() };
        let mut watcher = match self.etcd.store.watch(request) {
            Err(StoreError::Compacted(_)) => return Ok(()),
            other => other.map_err(failed)?,
        };
        loop {
            let batch = match watcher.next().await {
                Err(StoreError::Compacted(_)) => return Ok(()),
                other => other.map_err(failed)?,
            };
            for event in batch.events {
                match event.kind {
                    EventType::Delete if led => return Ok(()),
                    EventType::Put if led => self.send_leader(event.kv, batch.revision).await?,
                    EventType::Delete => {}
                    EventType::Put => return Ok(()),
                }
            }
        }
    }

    async fn send_leader(&self, leader: KeyValue, revision: Revision) -> Result<(), Stop> {
        let response = self.etcd.leader_response(leader, revision);
        self.out.send(Ok(response)).await.map_err(|_| Stop::Gone)
    }
}

fn failed(error: StoreError) -> Stop {
    Stop::Failed(store_status(error))
}
