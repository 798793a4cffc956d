//! gRPC service `etcdserverpb.Lease`: grant, revoke, keep-alive and lease queries.

use std::future::ready;
use std::pin::{Pin, pin};

use futures::future::join_all;
use futures::{Stream, StreamExt as _};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::lease_server::Lease;
use quorate_store::LeaseId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::Etcd;
use crate::access::AccessGuard;
use crate::error::{lease_ttl_too_large, no_leader, stopped, store_status};

/// Maximum lease TTL in seconds (etcd's limit).
const MAX_TTL: i64 = 9_000_000_000;
/// Renewals in flight per stream, and responses buffered for its client. Each needs a quorum round
/// trip; done serially, a client with thousands of leases would lose them.
const MAX_CONCURRENT_RENEWALS: usize = 128;

type KeepAliveResult = Result<pb::LeaseKeepAliveResponse, Status>;
type KeepAliveStream = Pin<Box<dyn Stream<Item = KeepAliveResult> + Send>>;

#[tonic::async_trait]
impl Lease for Etcd {
    type LeaseKeepAliveStream = KeepAliveStream;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        self.guard(&request).await?.authenticated()?;
        let (metadata, _, r) = request.into_parts();
        if r.ttl > MAX_TTL {
            return Err(lease_ttl_too_large());
        }
        // Like etcd, raise a TTL that is too short (including zero or negative) instead of
        // rejecting it.
        let grant = self.store.lease_grant(r.id, r.ttl.max(1));
        let granted = self.within(&metadata, async { grant.await.map_err(store_status) }).await?;
        Ok(Response::new(pb::LeaseGrantResponse {
            header: self.header(granted.revision),
            id: granted.id,
            ttl: granted.ttl_seconds,
            error: String::new(),
        }))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let guard = self.guard(&request).await?;
        guard.authenticated()?;
        let (metadata, _, r) = request.into_parts();
        let revoke = async {
            self.may_revoke(&guard, r.id).await?;
            self.store.lease_revoke(r.id).await.map_err(store_status)
        };
        let revision = self.within(&metadata, revoke).await?;
        Ok(Response::new(pb::LeaseRevokeResponse { header: self.header(revision) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<KeepAliveStream>, Status> {
        self.guard(&request).await?.authenticated()?;
        let mut leader_loss = self.leader_loss(request.metadata()).await?;
        let (out, receiver) = mpsc::channel(MAX_CONCURRENT_RENEWALS);
        let (etcd, inbound) = (self.clone(), request.into_inner());
        // Task "etcd keep alive": exits when the stream closes; a failure is returned on the
        // stream.
        tokio::spawn(async move {
            let cancel = etcd.cancel.clone();
            let status = tokio::select! {
                () = etcd.keep_alive(inbound, &out) => return,
                () = out.closed() => return,
                () = leader_loss.lost() => no_leader(),
                () = cancel.cancelled() => stopped(),
            };
            // Best effort: if the channel is full, the client is not reading.
            let _ = out.try_send(Err(status));
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let guard = self.guard(&request).await?;
        guard.authenticated()?;
        let (metadata, _, r) = request.into_parts();
        let look = self.store.lease_time_to_live(r.id, r.keys);
        let found = self.within(&metadata, async { look.await.map_err(store_status) }).await?;
        let header = self.header_now();
        let Some(lease) = found else {
            // etcd reports a missing lease as TTL -1 instead of an error.
            return Ok(Response::new(pb::LeaseTimeToLiveResponse {
                header,
                id: r.id,
                ttl: -1,
                ..Default::default()
            }));
        };
        for key in &lease.keys {
            guard.read_key(key)?;
        }
        Ok(Response::new(pb::LeaseTimeToLiveResponse {
            header,
            id: lease.id,
            ttl: lease.ttl,
            granted_ttl: lease.granted_ttl,
            keys: lease.keys,
        }))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        self.guard(&request).await?.authenticated()?;
        let list = async { self.store.leases().await.map_err(store_status) };
        let leases = self.within(request.metadata(), list).await?;
        let leases = leases.into_iter().map(|id| pb::LeaseStatus { id }).collect();
        Ok(Response::new(pb::LeaseLeasesResponse { header: self.header_now(), leases }))
    }
}

impl Etcd {
    /// Checks that the caller may write every key attached to the lease, because revoking deletes
    /// them.
    pub(crate) async fn may_revoke(&self, guard: &AccessGuard, id: LeaseId) -> Result<(), Status> {
        let lease = self.store.lease_time_to_live(id, true).await.map_err(store_status)?;
        let mut keys = lease.into_iter().flat_map(|lease| lease.keys);
        keys.try_for_each(|key| guard.write(&key))
    }

    /// Renews leases concurrently and responds in request order.
    async fn keep_alive(
        &self,
        inbound: impl Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>>,
        out: &mpsc::Sender<KeepAliveResult>,
    ) {
        let ids = inbound.scan((), |(), request| ready(request.ok().map(|request| request.id)));
        let mut groups = pin!(ids.ready_chunks(MAX_CONCURRENT_RENEWALS));
        while let Some(ids) = groups.next().await {
            for answer in join_all(ids.into_iter().map(|id| self.renew(id))).await {
                let last = answer.is_err();
                if out.send(answer).await.is_err() || last {
                    return;
                }
            }
        }
    }

    async fn renew(&self, id: LeaseId) -> KeepAliveResult {
        let ttl = self.store.lease_keep_alive(id).await.map_err(store_status)?;
        Ok(pb::LeaseKeepAliveResponse { header: self.header_now(), id, ttl: ttl.max(0) })
    }
}

#[cfg(test)]
#[path = "lease_test.rs"]
mod tests;
