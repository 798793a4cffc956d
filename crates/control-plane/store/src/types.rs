//! Key-value request and response types, modelled on etcd's. The commands that carry them through
//! the Raft log are in [`crate::command`].
//!
//! They are `prost` messages, so one definition serves as the Rust type and as the encoding of the
//! Raft log and of forwarded writes. It also lets an older master detect input from a newer one:
//! protobuf skips unknown fields, and an unknown operation decodes to `None`, which `apply` treats
//! as fatal instead of diverging.

use bytes::Bytes;

/// The store's logical clock, incremented by every transaction that changes something. An empty
/// store is at revision 1, as in etcd.
pub type Revision = u64;

pub type Term = u64;

/// A master's ID. Never reused, even after removal.
pub type MemberId = u64;

/// 0 means "no lease".
pub type LeaseId = i64;

/// A key, its value and its MVCC metadata, as in etcd.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Revision of the transaction that created the key.
    #[prost(uint64, tag = "2")]
    pub create_revision: Revision,
    /// Revision of the transaction that last modified the key.
    #[prost(uint64, tag = "3")]
    pub mod_revision: Revision,
    /// Number of changes since creation, starting at 1.
    #[prost(uint64, tag = "4")]
    pub version: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
    /// The attached lease, or 0 for none.
    #[prost(int64, tag = "6")]
    pub lease: LeaseId,
}

/// A half-open range of keys, with etcd's conventions for `end`: empty means just `key`,
/// a single zero byte means "everything from `key` on".
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyRange {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Exclusive upper bound; see the type's documentation for special values.
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
}

impl KeyRange {
    pub fn single(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), end: Bytes::new() }
    }

    /// Every key that starts with `prefix`; the empty prefix means every key.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let key: Bytes = prefix.into();
        let end = prefix_end(&key);
        // etcd spells "every key" as key "\0", end "\0".
        let key = if key.is_empty() { Bytes::from_static(&[0]) } else { key };
        Self { key, end }
    }

    #[must_use]
    pub fn all() -> Self {
        Self::prefix(Bytes::new())
    }

    #[must_use]
    pub fn is_single(&self) -> bool {
        self.end.is_empty()
    }

    /// Whether the range has no upper bound.
    #[must_use]
    pub fn is_unbounded(&self) -> bool {
        self.end.as_ref() == [0]
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_single() {
            return key == self.key.as_ref();
        }
        key >= self.key.as_ref() && (self.is_unbounded() || key < self.end.as_ref())
    }
}

/// The first key after every key that starts with `prefix`; `[0]` when there is none.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(&[0])
}

/// The field by which range results are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum SortTarget {
    /// The natural order, which needs no sorting.
    Key = 0,
    Version = 1,
    Create = 2,
    Mod = 3,
    Value = 4,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum SortOrder {
    /// Ascending by the sort target.
    None = 0,
    Ascend = 1,
    Descend = 2,
}

/// Reads a range of keys at one revision.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RangeRequest {
    #[prost(message, required, tag = "1")]
    pub range: KeyRange,
    /// 0 means the latest revision.
    #[prost(uint64, tag = "2")]
    pub revision: Revision,
    /// Maximum number of keys to return; 0 means no limit.
    #[prost(uint64, tag = "3")]
    pub limit: u64,
    #[prost(bool, tag = "4")]
    pub keys_only: bool,
    #[prost(bool, tag = "5")]
    pub count_only: bool,
    #[prost(enumeration = "SortOrder", tag = "6")]
    pub sort_order: i32,
    #[prost(enumeration = "SortTarget", tag = "7")]
    pub sort_target: i32,
    /// Keep keys with mod revision ≥ this (0: no bound). The four bounds filter `kvs`, not `count`, as in etcd.
    #[prost(uint64, tag = "8")]
    pub min_mod_revision: Revision,
    /// Keep keys with mod revision ≤ this (0: no bound).
    #[prost(uint64, tag = "9")]
    pub max_mod_revision: Revision,
    /// Keep keys with create revision ≥ this (0: no bound).
    #[prost(uint64, tag = "10")]
    pub min_create_revision: Revision,
    /// Keep keys with create revision ≤ this (0: no bound).
    #[prost(uint64, tag = "11")]
    pub max_create_revision: Revision,
}

impl RangeRequest {
    /// Reads all of `range` at the latest revision.
    #[must_use]
    pub fn new(range: KeyRange) -> Self {
        Self { range, ..Self::default() }
    }

    /// Reads one key at the latest revision.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self::new(KeyRange::single(key))
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RangeResponse {
    /// The keys found, at most `limit`.
    #[prost(message, repeated, tag = "1")]
    pub kvs: Vec<KeyValue>,
    /// Whether `limit` truncated the result.
    #[prost(bool, tag = "2")]
    pub more: bool,
    /// Number of keys in the range, ignoring `limit`.
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// The store's revision when the read was made (not the requested one).
    #[prost(uint64, tag = "4")]
    pub revision: Revision,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PutRequest {
    /// Must not be empty.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    /// Attach to this lease (0: none).
    #[prost(int64, tag = "3")]
    pub lease: LeaseId,
    /// Return the previous record.
    #[prost(bool, tag = "4")]
    pub prev_kv: bool,
    /// Keep the current value (the key must exist).
    #[prost(bool, tag = "5")]
    pub ignore_value: bool,
    /// Keep the current lease (the key must exist).
    #[prost(bool, tag = "6")]
    pub ignore_lease: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteRangeRequest {
    #[prost(message, required, tag = "1")]
    pub range: KeyRange,
    /// Return the deleted records.
    #[prost(bool, tag = "2")]
    pub prev_kv: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PutResponse {
    /// The previous record, if it was requested and existed.
    #[prost(message, optional, tag = "1")]
    pub prev_kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteRangeResponse {
    #[prost(uint64, tag = "1")]
    pub deleted: u64,
    /// The deleted records, if requested.
    #[prost(message, repeated, tag = "2")]
    pub prev_kvs: Vec<KeyValue>,
}

/// The operator of a [`Compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum CompareResult {
    /// record = operand
    Equal = 0,
    /// record > operand
    Greater = 1,
    /// record < operand
    Less = 2,
    /// record ≠ operand
    NotEqual = 3,
}

/// The record field that a [`Compare`] tests, and the operand.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum CompareTarget {
    /// The version; 0 for a key that does not exist.
    #[prost(uint64, tag = "3")]
    Version(u64),
    /// The creation revision; 0 for a key that does not exist.
    #[prost(uint64, tag = "4")]
    CreateRevision(u64),
    /// The modification revision; 0 for a key that does not exist.
    #[prost(uint64, tag = "5")]
    ModRevision(u64),
    /// The value; a key that does not exist never compares true.
    #[prost(bytes = "bytes", tag = "6")]
    Value(Bytes),
    /// The lease; 0 for a key that does not exist.
    #[prost(int64, tag = "7")]
    Lease(i64),
}

/// A condition of a transaction; over a range it must hold for every key in it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Compare {
    #[prost(message, required, tag = "1")]
    pub range: KeyRange,
    #[prost(enumeration = "CompareResult", tag = "2")]
    pub result: i32,
    /// `None` means an unknown target from a newer master, which is fatal in `apply`.
    #[prost(oneof = "CompareTarget", tags = "3, 4, 5, 6, 7")]
    pub target: Option<CompareTarget>,
}

impl Compare {
    /// Holds if `key` was last modified at `revision` (0: the key does not exist).
    pub fn mod_revision(key: impl Into<Bytes>, revision: Revision) -> Self {
        Self {
            range: KeyRange::single(key),
            result: CompareResult::Equal.into(),
            target: Some(CompareTarget::ModRevision(revision)),
        }
    }
}

/// One operation of a transaction.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Op {
    #[prost(message, tag = "1")]
    Range(RangeRequest),
    #[prost(message, tag = "2")]
    Put(PutRequest),
    #[prost(message, tag = "3")]
    DeleteRange(DeleteRangeRequest),
    /// A nested transaction.
    #[prost(message, tag = "4")]
    Txn(TxnRequest),
}

/// Wraps an [`Op`], because protobuf has no repeated oneof.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestOp {
    /// `None` means an unknown operation from a newer master, which is fatal in `apply`.
    #[prost(oneof = "Op", tags = "1, 2, 3, 4")]
    pub op: Option<Op>,
}

impl From<Op> for RequestOp {
    fn from(op: Op) -> Self {
        Self { op: Some(op) }
    }
}

/// Runs `success` if all of `compare` hold, and `failure` otherwise, at one revision.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TxnRequest {
    /// An empty list counts as true.
    #[prost(message, repeated, tag = "1")]
    pub compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    pub failure: Vec<RequestOp>,
}

impl TxnRequest {
    pub fn unconditional(ops: impl IntoIterator<Item = Op>) -> Self {
        Self { success: ops.into_iter().map(RequestOp::from).collect(), ..Self::default() }
    }

    /// A transaction with one unconditional put.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        Self::unconditional([Op::Put(put)])
    }

    /// A transaction with one unconditional deletion.
    #[must_use]
    pub fn delete(range: KeyRange) -> Self {
        Self::unconditional([Op::DeleteRange(DeleteRangeRequest { range, prev_kv: false })])
    }
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum OpResult {
    #[prost(message, tag = "1")]
    Range(RangeResponse),
    #[prost(message, tag = "2")]
    Put(PutResponse),
    #[prost(message, tag = "3")]
    DeleteRange(DeleteRangeResponse),
    #[prost(message, tag = "4")]
    Txn(TxnResponse),
}

/// Wraps an [`OpResult`], because protobuf has no repeated oneof.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ResponseOp {
    #[prost(oneof = "OpResult", tags = "1, 2, 3, 4")]
    pub result: Option<OpResult>,
}

impl From<OpResult> for ResponseOp {
    fn from(result: OpResult) -> Self {
        Self { result: Some(result) }
    }
}

/// The response to a [`TxnRequest`]. A failed comparison is not an error.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TxnResponse {
    /// The store's revision after the transaction.
    #[prost(uint64, tag = "1")]
    pub revision: Revision,
    /// Whether all comparisons held.
    #[prost(bool, tag = "2")]
    pub succeeded: bool,
    /// One result per executed operation, in order.
    #[prost(message, repeated, tag = "3")]
    pub responses: Vec<ResponseOp>,
}

impl TxnResponse {
    /// Whether no result was dropped because of [`crate::MAX_TXN_READ_BYTES`].
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.responses.iter().all(|response| match &response.result {
            Some(OpResult::Txn(nested)) => nested.is_complete(),
            result => result.is_some(),
        })
    }
}

/// A hash of the readable history, for comparing members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// Comparable between members only if both revisions below match.
    pub hash: u32,
    /// The hash excludes history before this revision.
    pub compact_revision: Revision,
    /// The hash excludes history after this revision.
    pub revision: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventType {
    /// The key was created or updated.
    Put,
    Delete,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub kind: EventType,
    /// The record after the change; for a deletion only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    /// The record before the change; `None` if there was none or it has been compacted.
    pub prev_kv: Option<KeyValue>,
}

impl Event {
    /// Encodes the event as etcd's `mvccpb.Event`, whose `KeyValue` is wire-compatible with ours.
    #[must_use]
    pub fn encode(&self, with_prev_kv: bool) -> Bytes {
        use prost::encoding::{int32, message};
        let prev_kv = self.prev_kv.as_ref().filter(|_| with_prev_kv);
        let records =
            message::encoded_len(2, &self.kv) + prev_kv.map_or(0, |kv| message::encoded_len(3, kv));
        let mut bytes = Vec::with_capacity(2 + records);
        if self.kind == EventType::Delete {
            int32::encode(1, &1, &mut bytes);
        }
        message::encode(2, &self.kv, &mut bytes);
        if let Some(kv) = prev_kv {
            message::encode(3, kv, &mut bytes);
        }
        bytes.into()
    }
}
