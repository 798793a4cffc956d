//! Transaction execution: evaluates the comparisons, validates the chosen branch, then applies it.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::apply_error::ApplyError;
use super::check::unknown;
use super::codec::{
    Encoded, SubRevision, copy_record, decode_record, encode_record, index_key, mark, tombstone,
};
use super::hash::record_hash;
use super::leases;
use super::overlay::{Overlay, try_scan};
use super::range::{ReadPoint, range};
use crate::backend::{BackendError, Direction, Keyspace, View};
use crate::command::{Command, CommandKind, Rejection};
use crate::staging::StagedChange;
use crate::types::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, DeleteRangeResponse, Event,
    EventType, KeyRange, KeyValue, LeaseId, Op, OpResult, PutRequest, PutResponse, RangeRequest,
    RequestOp, ResponseOp, Revision, TxnRequest, TxnResponse,
};

pub(super) struct TxnOutcome {
    pub response: TxnResponse,
    pub changes: Changes,
}

#[derive(Default)]
pub(super) struct Changes {
    /// Empty if nothing changed, in which case the revision does not advance.
    pub events: Vec<Event>,
    /// Delta to add to the content hash, wrapping on overflow.
    pub content: u64,
}

/// Executes a transaction that [`super::check`] has validated. All rejections happen before the
/// first write, so they change nothing. Once `read_limit` bytes have been read, the remaining
/// ranges get no result.
pub(super) fn execute<V: View>(
    state: &mut Overlay<'_, V>,
    request: &TxnRequest,
    at: ReadPoint,
    read_limit: usize,
) -> Result<TxnOutcome, ApplyError> {
    let plan = Plan::new(state, request)?;
    plan.check(state, at)?;
    let events = Vec::with_capacity(plan.steps.len());
    let mut txn = Txn { state, at, events, content: 0, read_left: read_limit };
    let response = txn.run(&plan)?;
    let changes = Changes { events: txn.events, content: txn.content };
    Ok(TxnOutcome { response, changes })
}

/// Reduces a command's range reads to single-key counts, for a replica with no client to answer.
/// The command's effects and rejections stay the same.
pub fn drop_reads(command: &mut Command) {
    fn strip(txn: &mut TxnRequest) {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.op {
                Some(Op::Range(request)) => {
                    request.range = KeyRange::single(request.range.key.clone());
                    request.count_only = true;
                }
                Some(Op::Txn(nested)) => strip(nested),
                _ => {}
            }
        }
    }
    // The result of a command with a request id is stored.
    if command.request_id.is_empty()
        && let Some(CommandKind::Txn(txn)) = &mut command.kind
    {
        strip(txn);
    }
}

/// Revokes a lease and deletes its keys at one revision. The revision advances only if there were
/// keys.
pub(super) fn revoke<V: View>(
    state: &mut Overlay<'_, V>,
    lease: LeaseId,
    at: ReadPoint,
) -> Result<Changes, ApplyError> {
    if leases::ttl(state, lease)?.is_none() {
        return Err(Rejection::LeaseNotFound(lease).into());
    }
    let mut txn = Txn { state, at, events: Vec::new(), content: 0, read_left: 0 };
    for key in leases::keys(txn.state, lease)? {
        txn.delete(&DeleteRangeRequest { range: KeyRange::single(key), prev_kv: false })?;
    }
    let changes = Changes { events: txn.events, content: txn.content };
    leases::remove(state, lease);
    Ok(changes)
}

/// Applies any number of changes in order, at one revision. A key may occur more than once.
pub(super) fn write_all<V: View>(
    state: &mut Overlay<'_, V>,
    writes: impl IntoIterator<Item = StagedChange>,
    at: ReadPoint,
) -> Result<Changes, ApplyError> {
    let mut txn = Txn { state, at, events: Vec::new(), content: 0, read_left: 0 };
    for StagedChange { key, value } in writes {
        if let Some(value) = value {
            txn.put(&PutRequest { key, value, ..PutRequest::default() })?;
        } else {
            txn.delete(&DeleteRangeRequest { range: KeyRange::single(key), prev_kv: false })?;
        }
    }
    Ok(Changes { events: txn.events, content: txn.content })
}

/// The branches that a transaction takes. As in etcd, all comparisons, including nested ones, see
/// the state before the transaction.
struct Plan<'r> {
    succeeded: bool,
    steps: Vec<Step<'r>>,
}

enum Step<'r> {
    Range(&'r RangeRequest),
    Put(&'r PutRequest),
    Delete(&'r DeleteRangeRequest),
    Txn(Plan<'r>),
}

impl<'r> Plan<'r> {
    fn new(view: &impl View, request: &'r TxnRequest) -> Result<Self, BackendError> {
        let mut succeeded = true;
        for compare in &request.compare {
            succeeded = succeeded && holds(view, compare)?;
        }
        let ops = if succeeded { &request.success } else { &request.failure };
        let steps = ops.iter().map(|op| Step::new(view, op)).collect::<Result<_, _>>()?;
        Ok(Self { succeeded, steps })
    }

    /// Rejects operations that are invalid in the current state.
    fn check(&self, view: &impl View, at: ReadPoint) -> Result<(), ApplyError> {
        self.steps.iter().try_for_each(|step| match step {
            Step::Range(request) => Ok(at.check(request.revision)?),
            Step::Put(put) => check_put(view, put),
            Step::Delete(_) => Ok(()),
            Step::Txn(plan) => plan.check(view, at),
        })
    }
}

impl<'r> Step<'r> {
    fn new(view: &impl View, op: &'r RequestOp) -> Result<Self, BackendError> {
        Ok(match op.op.as_ref().ok_or_else(|| unknown("operation"))? {
            Op::Range(request) => Self::Range(request),
            Op::Put(request) => Self::Put(request),
            Op::DeleteRange(request) => Self::Delete(request),
            Op::Txn(request) => Self::Txn(Plan::new(view, request)?),
        })
    }
}

fn check_put(view: &impl View, put: &PutRequest) -> Result<(), ApplyError> {
    if put.lease != 0 && leases::ttl(view, put.lease)?.is_none() {
        return Err(Rejection::LeaseNotFound(put.lease).into());
    }
    let keeps = put.ignore_value || put.ignore_lease;
    if keeps && view.get(Keyspace::Latest, &put.key)?.is_none() {
        return Err(Rejection::KeyNotFound(put.key.clone()).into());
    }
    Ok(())
}

/// Whether a comparison holds for every key in its range. A missing key compares as zero, except
/// that value comparisons fail.
fn holds(view: &impl View, compare: &Compare) -> Result<bool, BackendError> {
    let target = compare.target.as_ref().ok_or_else(|| unknown("comparison"))?;
    let relation = CompareResult::try_from(compare.result).map_err(|_| unknown("comparison"))?;
    let with_value = matches!(target, CompareTarget::Value(_));
    let (mut found, mut all) = (false, true);
    let KeyRange { key, end } = &compare.range;
    if compare.range.is_single() {
        if let Some(record) = view.get(Keyspace::Latest, key)? {
            return Ok(relates(&decode_record(key.clone(), &record)?, target, relation));
        }
    } else {
        let end = (!compare.range.is_unbounded()).then_some(end.as_ref());
        try_scan(view, Keyspace::Latest, key, end, Direction::Forward, |key, record| {
            found = true;
            all = relates(&copy_record(key, record, with_value)?, target, relation);
            let flow = if all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
            Ok::<_, BackendError>(flow)
        })?;
    }
    Ok(if found { all } else { !with_value && relates(&KeyValue::default(), target, relation) })
}

fn relates(kv: &KeyValue, target: &CompareTarget, relation: CompareResult) -> bool {
    let order = match target {
        CompareTarget::Version(version) => kv.version.cmp(version),
        CompareTarget::CreateRevision(revision) => kv.create_revision.cmp(revision),
        CompareTarget::ModRevision(revision) => kv.mod_revision.cmp(revision),
        CompareTarget::Value(value) => kv.value.cmp(value),
        CompareTarget::Lease(lease) => kv.lease.cmp(lease),
    };
    match relation {
        CompareResult::Equal => order.is_eq(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
        CompareResult::NotEqual => order.is_ne(),
    }
}

/// A running transaction. Each event takes one sub-revision.
struct Txn<'t, 'v, V: View> {
    state: &'t mut Overlay<'v, V>,
    /// The state before the transaction.
    at: ReadPoint,
    events: Vec<Event>,
    content: u64,
    /// Bytes that ranges may still read.
    read_left: usize,
}

impl<V: View> Txn<'_, '_, V> {
    /// The revision that reads report. It advances with the transaction's first change.
    fn revision(&self) -> Revision {
        self.at.revision + u64::from(!self.events.is_empty())
    }

    fn run(&mut self, plan: &Plan<'_>) -> Result<TxnResponse, ApplyError> {
        let mut responses = Vec::with_capacity(plan.steps.len());
        for step in &plan.steps {
            let result = match step {
                Step::Range(_) if self.read_left == 0 => {
                    responses.push(ResponseOp { result: None });
                    continue;
                }
                Step::Range(request) => {
                    let at = ReadPoint { revision: self.revision(), ..self.at };
                    let response = range(self.state, request, at)?;
                    let size =
                        |kv: &KeyValue| size_of::<KeyValue>() + kv.key.len() + kv.value.len();
                    let bytes = response.kvs.iter().map(size).sum();
                    self.read_left = self.read_left.saturating_sub(bytes);
                    OpResult::Range(response)
                }
                Step::Put(request) => OpResult::Put(self.put(request)?),
                Step::Delete(request) => OpResult::DeleteRange(self.delete(request)?),
                Step::Txn(plan) => OpResult::Txn(self.run(plan)?),
            };
            responses.push(result.into());
        }
        Ok(TxnResponse { revision: self.revision(), succeeded: plan.succeeded, responses })
    }

    fn put(&mut self, request: &PutRequest) -> Result<PutResponse, BackendError> {
        let previous = match self.state.get(Keyspace::Latest, &request.key)? {
            Some(record) => {
                self.content = self.content.wrapping_sub(record_hash(&request.key, &record));
                Some(decode_record(request.key.clone(), &record)?)
            }
            None => None,
        };
        let revision = self.at.revision + 1;
        let mut kv = KeyValue {
            key: request.key.clone(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            value: request.value.clone(),
            lease: request.lease,
        };
        if let Some(previous) = &previous {
            kv.create_revision = previous.create_revision;
            kv.version = previous.version + 1;
            if request.ignore_value {
                kv.value = previous.value.clone();
            }
            if request.ignore_lease {
                kv.lease = previous.lease;
            }
        }
        let before = previous.as_ref().map_or(0, |previous| previous.lease);
        leases::attach(self.state, &kv.key, before, kv.lease);
        let (key, record) = self.record_change(EventType::Put, &kv);
        self.content = self.content.wrapping_add(record_hash(&key, &record));
        let kv = decode_record(key.clone(), &record)?;
        let previous = previous.map(|previous| KeyValue { key: key.clone(), ..previous });
        self.state.put(Keyspace::Latest, key, record);
        let prev_kv = previous.as_ref().filter(|_| request.prev_kv).cloned();
        self.events.push(Event { kind: EventType::Put, kv, prev_kv: previous });
        Ok(PutResponse { prev_kv })
    }

    fn delete(&mut self, request: &DeleteRangeRequest) -> Result<DeleteRangeResponse, ApplyError> {
        let all = RangeRequest::new(request.range.clone());
        let at = ReadPoint { revision: self.revision(), ..self.at };
        let doomed = range(self.state, &all, at)?.kvs;
        let deleted = doomed.len() as u64;
        let prev_kvs = if request.prev_kv { doomed.clone() } else { Vec::new() };
        for previous in doomed {
            let record = encode_record(&previous);
            let (key, _) = self.record_change(EventType::Delete, &tombstone(previous.key, 0));
            self.content = self.content.wrapping_sub(record_hash(&key, &record));
            self.state.delete(Keyspace::Latest, key.clone());
            leases::attach(self.state, &key, previous.lease, 0);
            let previous = KeyValue { key: key.clone(), ..previous };
            let kv = tombstone(key, self.at.revision + 1);
            self.events.push(Event { kind: EventType::Delete, kv, prev_kv: Some(previous) });
        }
        Ok(DeleteRangeResponse { deleted, prev_kvs })
    }

    /// Writes a change to the history and the index. Call it before pushing the event, because the
    /// event count is the sub-revision. Returns copies of the key and the record, to retain instead
    /// of `kv`'s.
    fn record_change(&mut self, kind: EventType, kv: &KeyValue) -> (Bytes, Bytes) {
        let Encoded { change, key, record } = Encoded::new(kind, kv);
        // Far fewer than 2^32 changes fit into memory.
        let sub = self.events.len() as u32;
        let moment = SubRevision { revision: self.at.revision + 1, sub };
        let place = Bytes::copy_from_slice(&moment.encode());
        self.state.put(Keyspace::History, place, change);
        self.state.put(Keyspace::Index, index_key(&key, moment), mark(kind));
        (key, record)
    }
}
