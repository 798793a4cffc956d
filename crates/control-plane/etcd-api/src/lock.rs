//! gRPC service `v3lockpb.Lock`: distributed locks for etcd clients.

use quorate_proto::etcd::v3lockpb as pb;
use quorate_proto::etcd::v3lockpb::lock_server::Lock;
use quorate_store::{KeyRange, TxnRequest};
use tonic::{Request, Response, Status};

use crate::Etcd;

#[tonic::async_trait]
impl Lock for Etcd {
    async fn lock(
        &self,
        request: Request<pb::LockRequest>,
    ) -> Result<Response<pb::LockResponse>, Status> {
        let guard = self.guard(&request).await?;
        let r = request.into_inner();
        let (waiter, _) = self.enqueue(&guard, &r.name, r.lease, bytes::Bytes::new()).await?;
        let revision = self.wait_turn(&waiter).await?;
        Ok(Response::new(pb::LockResponse { header: self.header(revision), key: waiter.key }))
    }

    async fn unlock(
        &self,
        request: Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        guard.write(&r.key)?;
        let delete = self.transact(TxnRequest::delete(KeyRange::single(r.key)));
        let done = self.within(&metadata, delete).await?;
        Ok(Response::new(pb::UnlockResponse { header: self.header(done.revision) }))
    }
}
