//! Raft log commands and their results, as protobuf messages like those in [`crate::types`].

use bytes::Bytes;

use crate::MAX_TXN_READ_BYTES;
use crate::error::StoreError;
use crate::staging::RestoreRequest;
use crate::types::{LeaseId, MemberId, Revision, Term, TxnRequest, TxnResponse};
use crate::version::ClusterVersion;

/// Independent transactions packed into one log entry. They run in order, each at its own revision,
/// exactly as separate commands would. They must be impossible to reject: no leases, no
/// `ignore_value` or `ignore_lease`, and no reads at a past revision.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchRequest {
    /// At most [`crate::MAX_BATCH`].
    #[prost(message, repeated, tag = "1")]
    pub txns: Vec<TxnRequest>,
}

/// Discards the history before `revision`. The latest record of every key is kept.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CompactRequest {
    #[prost(uint64, tag = "1")]
    pub revision: Revision,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LeaseGrantRequest {
    /// Never 0: the proposer chooses the ID.
    #[prost(int64, tag = "1")]
    pub id: LeaseId,
    /// At least 1.
    #[prost(int64, tag = "2")]
    pub ttl_seconds: i64,
}

/// Revokes a lease and deletes its keys, all at one revision.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LeaseRevokeRequest {
    #[prost(int64, tag = "1")]
    pub id: LeaseId,
}

/// Alarm types, with etcd's numbering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum AlarmKind {
    /// The member's storage quota or disk is exhausted. All members reject puts.
    NoSpace = 1,
    /// The member's data has diverged. It serves no requests until it is rebuilt.
    Corrupt = 2,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Alarm {
    #[prost(uint64, tag = "1")]
    pub member: MemberId,
    #[prost(enumeration = "AlarmKind", tag = "2", default = "NoSpace")]
    pub kind: i32,
}

/// Raises or clears an alarm. Idempotent.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct AlarmRequest {
    #[prost(message, required, tag = "1")]
    pub alarm: Alarm,
    /// True raises the alarm, false clears it.
    #[prost(bool, tag = "2")]
    pub active: bool,
}

/// Registers the random instance ID of a member's data directory. Rejected if the member is already
/// registered with a different ID: it has then lost its directory, including votes and acknowledged
/// log entries.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RegisterRequest {
    #[prost(uint64, tag = "1")]
    pub member: MemberId,
    /// Never 0.
    #[prost(fixed64, tag = "2")]
    pub instance: u64,
}

impl RegisterRequest {
    /// Reserved member ID under which the cluster's incarnation is registered. The first
    /// registration wins, on every cluster version.
    pub(crate) const CLUSTER: MemberId = 0;

    /// Proposes `incarnation` for a cluster that has none.
    #[must_use]
    pub fn incarnation(incarnation: u64) -> Self {
        Self { member: Self::CLUSTER, instance: incarnation }
    }
}

/// Raises the cluster version. A no-op unless the version is higher than the current one.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UpgradeRequest {
    /// The new version. The proposer has checked that every member supports it.
    #[prost(uint32, tag = "1")]
    pub version: ClusterVersion,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CommandKind {
    #[prost(message, tag = "4")]
    Txn(TxnRequest),
    #[prost(message, tag = "5")]
    Compact(CompactRequest),
    #[prost(message, tag = "6")]
    LeaseGrant(LeaseGrantRequest),
    #[prost(message, tag = "7")]
    LeaseRevoke(LeaseRevokeRequest),
    #[prost(message, tag = "8")]
    Alarm(AlarmRequest),
    #[prost(message, tag = "9")]
    Register(RegisterRequest),
    /// The result is a transaction response with one nested response per transaction.
    #[prost(message, tag = "10")]
    Batch(BatchRequest),
    #[prost(message, tag = "11")]
    Upgrade(UpgradeRequest),
    /// An in-place restore. Requires cluster version 3.
    #[prost(message, tag = "13")]
    Restore(RestoreRequest),
}

/// A Raft log entry. Commands are the only way to change the store's state.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Command {
    /// If not 0, the command is rejected once a newer term has been applied. The controller manager
    /// and the scheduler set their term here, so that a deposed leader's writes have no effect.
    #[prost(uint64, tag = "1")]
    pub fence: Term,
    /// Milliseconds since the Unix epoch, set by the leader. This is `apply`'s only source of time.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// Optional idempotency key (16 bytes). A retry with the same ID returns the original result
    /// while the ID is among the last [`crate::REQUEST_IDS_KEPT`] or, from cluster version 2 on,
    /// younger than [`crate::REQUEST_ID_AGE_MS`].
    #[prost(bytes = "bytes", tag = "3")]
    pub request_id: Bytes,
    /// `None` means an unknown command from a newer master, which is fatal in `apply`.
    #[prost(oneof = "CommandKind", tags = "4, 5, 6, 7, 8, 9, 10, 11, 13")]
    pub kind: Option<CommandKind>,
    /// Accept the command even if the storage quota is exceeded, because it frees space or keeps
    /// workloads running. Requires cluster version 2.
    #[prost(bool, tag = "12")]
    pub essential: bool,
}

impl Command {
    #[must_use]
    pub fn upgrade(version: ClusterVersion) -> Self {
        CommandKind::Upgrade(UpgradeRequest { version }).into()
    }

    #[must_use]
    pub fn txns(&self) -> &[TxnRequest] {
        match &self.kind {
            Some(CommandKind::Txn(txn)) => std::slice::from_ref(txn),
            Some(CommandKind::Batch(batch)) => &batch.txns,
            _ => &[],
        }
    }
}

impl From<CommandKind> for Command {
    fn from(kind: CommandKind) -> Self {
        Self { kind: Some(kind), ..Self::default() }
    }
}

impl From<TxnRequest> for Command {
    fn from(txn: TxnRequest) -> Self {
        CommandKind::Txn(txn).into()
    }
}

/// Why `apply` rejected a command. Rejections are deterministic: all replicas reach the same one.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Rejection {
    /// The command's fence is stale. Holds the current term.
    #[prost(uint64, tag = "4")]
    Fenced(Term),
    /// The requested revision is compacted. Holds the compaction revision.
    #[prost(uint64, tag = "5")]
    Compacted(Revision),
    /// The requested revision is in the future. Holds the current revision.
    #[prost(uint64, tag = "6")]
    FutureRevision(Revision),
    /// The request is malformed. Holds the reason.
    #[prost(string, tag = "7")]
    Invalid(String),
    /// `ignore_value` or `ignore_lease` on a key that does not exist.
    #[prost(bytes = "bytes", tag = "8")]
    KeyNotFound(Bytes),
    #[prost(int64, tag = "9")]
    LeaseNotFound(LeaseId),
    #[prost(int64, tag = "10")]
    LeaseExists(LeaseId),
    /// The NOSPACE alarm is active. Holds the member that raised it.
    #[prost(uint64, tag = "11")]
    NoSpace(MemberId),
    /// The member is already registered with a different instance ID, which this holds.
    #[prost(fixed64, tag = "12")]
    Registered(u64),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct CommandResult {
    /// The store's revision after the command.
    #[prost(uint64, tag = "1")]
    pub revision: Revision,
    #[prost(message, optional, tag = "2")]
    pub txn: Option<TxnResponse>,
    /// Set if the command was rejected, in which case nothing changed.
    #[prost(oneof = "Rejection", tags = "4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub rejection: Option<Rejection>,
}

impl CommandResult {
    /// The response of a transaction that was applied.
    ///
    /// # Errors
    /// If there is no response, or range results were dropped because of [`MAX_TXN_READ_BYTES`].
    pub fn into_txn(self) -> Result<TxnResponse, StoreError> {
        let missing = || StoreError::Internal("transaction result has no response".into());
        let response = self.txn.ok_or_else(missing)?;
        if response.is_complete() {
            return Ok(response);
        }
        Err(StoreError::OutcomeUnknown(format!(
            "the transaction was applied, but its ranges read more than {} MiB, so the response \
             was dropped; read large ranges in separate requests",
            MAX_TXN_READ_BYTES >> 20
        )))
    }
}
