//! gRPC service `etcdserverpb.KV`: range, put, delete, transactions and compaction.

use std::collections::BTreeSet;

use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_server::Kv;
use quorate_store::{LeaseId, Op, OpResult, RequestOp, TxnRequest, TxnResponse};
use tonic::{Request, Response, Status};

use crate::Etcd;
use crate::access::AccessGuard;
use crate::convert::{
    consistency, delete_request, put_request, range_request, txn_request, unsigned,
};
use crate::error::store_status;
use crate::protected::secret_puts;

#[tonic::async_trait]
impl Kv for Etcd {
    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let stale = request.get_ref().serializable;
        let guard = if stale { self.guard_stale(&request)? } else { self.guard(&request).await? };
        let (metadata, _, r) = request.into_parts();
        let consistency = consistency(&r);
        let wanted = range_request(r, &guard)?;
        let read = async { self.store.range(wanted, consistency).await.map_err(store_status) };
        let found = self.within(&metadata, read).await?;
        Ok(Response::new(self.range_response(found)))
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        let op = Op::Put(put_request(r, &guard)?);
        let (revision, result) = self.within(&metadata, self.single(&guard, op)).await?;
        let OpResult::Put(put) = result else { return Err(mismatch()) };
        Ok(Response::new(self.put_response(put, revision)))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        let op = Op::DeleteRange(delete_request(r, &guard)?);
        let (revision, result) = self.within(&metadata, self.single(&guard, op)).await?;
        let OpResult::DeleteRange(deleted) = result else { return Err(mismatch()) };
        Ok(Response::new(self.delete_response(deleted, revision)))
    }

    async fn txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        let txn = txn_request(r, &guard)?;
        let done = self.within(&metadata, self.transact_for(&guard, txn)).await?;
        Ok(Response::new(self.txn_response(done)))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        self.guard(&request).await?.operate()?;
        let (metadata, _, r) = request.into_parts();
        let compact = self.store.compact(unsigned(r.revision), r.physical);
        let compact = async { compact.await.map_err(store_status) };
        let revision = self.within(&metadata, compact).await?;
        Ok(Response::new(pb::CompactionResponse { header: self.header(revision) }))
    }
}

impl Etcd {
    pub(crate) async fn transact(&self, txn: TxnRequest) -> Result<TxnResponse, Status> {
        let secrets = secret_puts(&txn);
        if !secrets.is_empty() {
            Box::pin(self.check_secrets(secrets)).await?;
        }
        self.store.txn(txn).await.map_err(store_status)
    }

    /// Like [`Self::transact`], but the caller may attach keys only to leases that it may revoke.
    /// Otherwise it could block a lease's owner from revoking it (etcd: `checkLeasePuts`).
    pub(crate) async fn transact_for(
        &self,
        guard: &AccessGuard,
        txn: TxnRequest,
    ) -> Result<TxnResponse, Status> {
        if guard.is_limited() {
            for lease in leases(&txn) {
                self.may_revoke(guard, lease).await?;
            }
        }
        self.transact(txn).await
    }

    /// Runs one operation as a transaction. Returns the resulting revision and the operation's
    /// result.
    async fn single(&self, guard: &AccessGuard, op: Op) -> Result<(u64, OpResult), Status> {
        let txn = TxnRequest { success: vec![op.into()], ..TxnRequest::default() };
        let mut done = self.transact_for(guard, txn).await?;
        let result = done.responses.pop().and_then(|response| response.result);
        Ok((done.revision, result.ok_or_else(mismatch)?))
    }
}

/// The leases to which a transaction may attach keys.
fn leases(txn: &TxnRequest) -> BTreeSet<LeaseId> {
    let of = |op: &RequestOp| match &op.op {
        Some(Op::Put(put)) if put.lease != 0 => BTreeSet::from([put.lease]),
        Some(Op::Txn(txn)) => leases(txn),
        _ => BTreeSet::new(),
    };
    txn.success.iter().chain(&txn.failure).flat_map(of).collect()
}

/// Indicates a bug: the store must return a result of the same type as the operation.
fn mismatch() -> Status {
    quorate_serve::error::internal("the store's result does not match the requested operation")
}

#[cfg(test)]
#[path = "kv_test.rs"]
mod tests;
