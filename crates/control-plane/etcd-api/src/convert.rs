//! Conversions between etcd's protobuf messages and the store's types. They differ only in integer
//! signedness and in how unset fields are represented.

use bytes::Bytes;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::{
    request_op::Request as PbRequest, response_op::Response as PbResponse,
};
use quorate_proto::etcd::mvccpb;
use quorate_store::{
    Compare, CompareResult, CompareTarget, Consistency, DeleteRangeRequest, DeleteRangeResponse,
    KeyRange, KeyValue, MAX_TXN_OPS, Op, OpResult, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, ResponseOp, SortOrder, SortTarget, TxnRequest, TxnResponse,
};
use tonic::Status;

use crate::Etcd;
use crate::access::AccessGuard;
use crate::error;

/// etcd's wire format uses signed counters. Saturates at `i64::MAX`, which real values never
/// approach.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// etcd treats a negative revision or limit as unset (0).
pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

pub(crate) fn key_range(key: Bytes, end: Bytes) -> Result<KeyRange, Status> {
    if key.is_empty() {
        return Err(error::empty_key());
    }
    Ok(KeyRange { key, end })
}

pub(crate) fn consistency(request: &pb::RangeRequest) -> Consistency {
    if request.serializable { Consistency::Serializable } else { Consistency::Linearizable }
}

pub(crate) fn range_request(
    r: pb::RangeRequest,
    guard: &AccessGuard,
) -> Result<RangeRequest, Status> {
    let range = guard.read(key_range(r.key, r.range_end)?)?;
    let known =
        SortOrder::try_from(r.sort_order).is_ok() && SortTarget::try_from(r.sort_target).is_ok();
    if !known {
        return Err(error::invalid_sort_option());
    }
    // A negative maximum must match no key. It cannot be clamped to 0, which means "unbounded".
    let bounds = |min: i64, max: i64| {
        if max < 0 { (u64::MAX, 0) } else { (unsigned(min), unsigned(max)) }
    };
    let (min_mod_revision, max_mod_revision) = bounds(r.min_mod_revision, r.max_mod_revision);
    let (min_create_revision, max_create_revision) =
        bounds(r.min_create_revision, r.max_create_revision);
    Ok(RangeRequest {
        range,
        revision: unsigned(r.revision),
        limit: unsigned(r.limit),
        keys_only: r.keys_only,
        count_only: r.count_only,
        sort_order: r.sort_order,
        sort_target: r.sort_target,
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
    })
}

pub(crate) fn put_request(r: pb::PutRequest, guard: &AccessGuard) -> Result<PutRequest, Status> {
    if r.key.is_empty() {
        return Err(error::empty_key());
    }
    if r.ignore_value && !r.value.is_empty() {
        return Err(error::value_provided());
    }
    if r.ignore_lease && r.lease != 0 {
        return Err(error::lease_provided());
    }
    guard.write(&r.key)?;
    if r.prev_kv {
        guard.read_key(&r.key)?;
    }
    Ok(PutRequest {
        key: r.key,
        value: r.value,
        lease: r.lease,
        prev_kv: r.prev_kv,
        ignore_value: r.ignore_value,
        ignore_lease: r.ignore_lease,
    })
}

pub(crate) fn delete_request(
    r: pb::DeleteRangeRequest,
    guard: &AccessGuard,
) -> Result<DeleteRangeRequest, Status> {
    let mut range = guard.delete(key_range(r.key, r.range_end)?)?;
    if r.prev_kv {
        range = guard.read(range)?;
    }
    Ok(DeleteRangeRequest { range, prev_kv: r.prev_kv })
}

pub(crate) fn txn_request(r: pb::TxnRequest, guard: &AccessGuard) -> Result<TxnRequest, Status> {
    nested_txn(r, guard, MAX_TXN_OPS)
}

/// `room` is the remaining operation budget. Each nesting level subtracts the length of its longest
/// list (compare, success or failure).
fn nested_txn(r: pb::TxnRequest, guard: &AccessGuard, room: usize) -> Result<TxnRequest, Status> {
    let longest = r.compare.len().max(r.success.len()).max(r.failure.len());
    let room = room.checked_sub(longest).ok_or_else(error::too_many_operations)?;
    let ops = |ops: Vec<pb::RequestOp>| -> Result<Vec<RequestOp>, Status> {
        ops.into_iter().map(|op| operation(op, guard, room)).collect()
    };
    Ok(TxnRequest {
        compare: r.compare.into_iter().map(|c| compare(c, guard)).collect::<Result<_, _>>()?,
        success: ops(r.success)?,
        failure: ops(r.failure)?,
    })
}

fn operation(op: pb::RequestOp, guard: &AccessGuard, room: usize) -> Result<RequestOp, Status> {
    Ok(match op.request {
        Some(PbRequest::RequestRange(r)) => Op::Range(range_request(r, guard)?),
        Some(PbRequest::RequestPut(r)) => Op::Put(put_request(r, guard)?),
        Some(PbRequest::RequestDeleteRange(r)) => Op::DeleteRange(delete_request(r, guard)?),
        Some(PbRequest::RequestTxn(r)) => Op::Txn(nested_txn(r, guard, room)?),
        // etcd returns this error for an empty operation.
        None => return Err(error::key_not_found()),
    }
    .into())
}

fn compare(c: pb::Compare, guard: &AccessGuard) -> Result<Compare, Status> {
    use pb::compare::{CompareTarget as Target, TargetUnion as Operand};
    let range = guard.read(key_range(c.key, c.range_end)?)?;
    let unknown = |_| Status::invalid_argument("etcdserver: unknown comparison in txn request");
    let target = Target::try_from(c.target).map_err(unknown)?;
    let result = pb::compare::CompareResult::try_from(c.result).map_err(unknown)?;
    // A missing operand, or one whose type does not match the target, counts as zero.
    let (result, target) = match (target, c.target_union) {
        (Target::Version, Some(Operand::Version(n))) => count(result, n, CompareTarget::Version),
        (Target::Version, _) => count(result, 0, CompareTarget::Version),
        (Target::Create, Some(Operand::CreateRevision(n))) => {
            count(result, n, CompareTarget::CreateRevision)
        }
        (Target::Create, _) => count(result, 0, CompareTarget::CreateRevision),
        (Target::Mod, Some(Operand::ModRevision(n))) => {
            count(result, n, CompareTarget::ModRevision)
        }
        (Target::Mod, _) => count(result, 0, CompareTarget::ModRevision),
        (Target::Value, Some(Operand::Value(value))) => {
            (result as i32, CompareTarget::Value(value))
        }
        (Target::Value, _) => (result as i32, CompareTarget::Value(Bytes::new())),
        (Target::Lease, Some(Operand::Lease(id))) => (result as i32, CompareTarget::Lease(id)),
        (Target::Lease, _) => (result as i32, CompareTarget::Lease(0)),
    };
    Ok(Compare { range, result, target: Some(target) })
}

/// Converts a comparison on a version or revision. These are never negative, so a negative operand
/// makes the result constant. That is encoded as `!= u64::MAX` (always true) or `== u64::MAX`
/// (always false).
fn count(
    result: pb::compare::CompareResult,
    operand: i64,
    target: fn(u64) -> CompareTarget,
) -> (i32, CompareTarget) {
    use pb::compare::CompareResult as Relation;
    match (u64::try_from(operand), result) {
        (Ok(operand), result) => (result as i32, target(operand)),
        (Err(_), Relation::Greater | Relation::NotEqual) => {
            (CompareResult::NotEqual.into(), target(u64::MAX))
        }
        (Err(_), Relation::Equal | Relation::Less) => {
            (CompareResult::Equal.into(), target(u64::MAX))
        }
    }
}

pub(crate) fn key_value(kv: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key,
        create_revision: signed(kv.create_revision),
        mod_revision: signed(kv.mod_revision),
        version: signed(kv.version),
        value: kv.value,
        lease: kv.lease,
    }
}

/// These conversions are methods because response headers need the cluster and member IDs.
impl Etcd {
    pub(crate) fn range_response(&self, r: RangeResponse) -> pb::RangeResponse {
        pb::RangeResponse {
            header: self.header(r.revision),
            kvs: r.kvs.into_iter().map(key_value).collect(),
            more: r.more,
            count: signed(r.count),
        }
    }

    pub(crate) fn put_response(&self, r: PutResponse, revision: u64) -> pb::PutResponse {
        pb::PutResponse { header: self.header(revision), prev_kv: r.prev_kv.map(key_value) }
    }

    pub(crate) fn delete_response(
        &self,
        r: DeleteRangeResponse,
        revision: u64,
    ) -> pb::DeleteRangeResponse {
        pb::DeleteRangeResponse {
            header: self.header(revision),
            deleted: signed(r.deleted),
            prev_kvs: r.prev_kvs.into_iter().map(key_value).collect(),
        }
    }

    /// As in etcd, per-operation headers carry the old revision before the transaction's first
    /// write, and the new revision from that write on.
    pub(crate) fn txn_response(&self, r: TxnResponse) -> pb::TxnResponse {
        let mut revision = r.revision - u64::from(r.responses.iter().any(changes));
        self.txn_from(r, &mut revision)
    }

    /// `revision` holds the revision before `r` on entry, and the revision after `r` on return.
    fn txn_from(&self, r: TxnResponse, revision: &mut u64) -> pb::TxnResponse {
        let op = |op: ResponseOp| {
            let now = if changes(&op) { r.revision } else { *revision };
            let response = op.result.map(|result| match result {
                OpResult::Range(r) => PbResponse::ResponseRange(self.range_response(r)),
                OpResult::Put(r) => PbResponse::ResponsePut(self.put_response(r, now)),
                OpResult::DeleteRange(r) => {
                    PbResponse::ResponseDeleteRange(self.delete_response(r, now))
                }
                OpResult::Txn(r) => PbResponse::ResponseTxn(self.txn_from(r, revision)),
            });
            *revision = now;
            pb::ResponseOp { response }
        };
        let responses = r.responses.into_iter().map(op).collect();
        pb::TxnResponse { header: self.header(r.revision), succeeded: r.succeeded, responses }
    }
}

/// Whether the operation modified the store, and so advances the transaction's revision.
fn changes(op: &ResponseOp) -> bool {
    match &op.result {
        Some(OpResult::Put(_)) => true,
        Some(OpResult::DeleteRange(r)) => r.deleted > 0,
        Some(OpResult::Txn(r)) => r.responses.iter().any(changes),
        Some(OpResult::Range(_)) | None => false,
    }
}
