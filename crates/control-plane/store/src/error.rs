//! Error type for store requests.

use crate::command::Rejection;
use crate::types::{LeaseId, MemberId, Revision, Term};

/// Why a request to the store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// No leader or no quorum; nothing was written.
    #[error("the store is unavailable: {reason}")]
    Unavailable {
        /// The cause and how to fix it.
        reason: String,
        /// Client address of the leader, when one is known.
        leader: Option<String>,
    },
    /// The write may or may not take effect.
    #[error(
        "the outcome of the write is unknown: {0}; read before retrying, or retry with the same request id"
    )]
    OutcomeUnknown(String),
    /// The command's fence is stale. Holds the current term.
    #[error("write rejected by fencing: the writer lost leadership, the store is now in term {0}")]
    Fenced(Term),
    /// The requested revision is compacted. Holds the compaction revision.
    #[error("the required revision has been compacted (history starts after {0})")]
    Compacted(Revision),
    /// The requested revision does not exist yet. Holds the current revision.
    #[error("the required revision is in the future (now at {0})")]
    FutureRevision(Revision),
    /// A put with `ignore_value` or `ignore_lease` named a key that does not exist.
    #[error("key not found: {0}")]
    KeyNotFound(String),
    #[error("lease not found: {0:x}")]
    LeaseNotFound(LeaseId),
    #[error("lease {0:x} already exists")]
    LeaseExists(LeaseId),
    /// A storage quota or disk is exhausted. Deletions and compaction are still accepted.
    #[error(
        "no space: {0}; delete what is not needed and run `quorate compact`, or raise --size-budget-mb"
    )]
    NoSpace(String),
    /// This member's data has diverged from the other members', so it serves no requests.
    #[error("this member's data is corrupt: {0}; use another member")]
    Corrupt(String),
    #[error("member {0:x} not found")]
    MemberNotFound(MemberId),
    /// Another member has the same name or peer address.
    #[error("a member with {0} already exists")]
    MemberExists(String),
    /// The membership change would lose quorum, or is not possible yet.
    #[error("membership change rejected: {0}")]
    Membership(String),
    /// The in-memory store does not support the operation.
    #[error("the in-memory store cannot {0}")]
    Unsupported(&'static str),
    #[error("request is too large: {what} is {size}, at most {limit} allowed")]
    TooLarge { what: &'static str, size: usize, limit: usize },
    /// Too many requests are in flight; retry shortly.
    #[error("the store is overloaded: {0}")]
    Overloaded(String),
    #[error("invalid request: {0}")]
    Invalid(String),
    /// A bug or a disk failure.
    #[error("internal store error: {0}")]
    Internal(String),
}

impl StoreError {
    /// Whether a retry is safe and may succeed.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Overloaded(_))
    }

    /// Client address of the leader, when the error carries one.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        match self {
            Self::Unavailable { leader, .. } => leader.as_deref(),
            _ => None,
        }
    }
}

impl From<Rejection> for StoreError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Fenced(term) => Self::Fenced(term),
            Rejection::Compacted(revision) => Self::Compacted(revision),
            Rejection::FutureRevision(revision) => Self::FutureRevision(revision),
            Rejection::Invalid(text) => Self::Invalid(text),
            Rejection::KeyNotFound(key) => Self::KeyNotFound(String::from_utf8_lossy(&key).into()),
            Rejection::LeaseNotFound(lease) => Self::LeaseNotFound(lease),
            Rejection::LeaseExists(lease) => Self::LeaseExists(lease),
            Rejection::Registered(_) => Self::Membership(
                "this member is registered with another data directory: its data was lost".into(),
            ),
            Rejection::NoSpace(member) => {
                Self::NoSpace(format!("member {member:x} has raised the NOSPACE alarm"))
            }
        }
    }
}
