//! Result types of a proposal: applied, certainly not written, or unknown.

use quorate_store::CommandResult;

/// Why a proposal did not return an applied result.
#[derive(Clone, Debug)]
pub(crate) enum ProposeError {
    /// This master is not the leader; nothing was written.
    NotLeader,
    /// Too many writes are in flight; nothing was written.
    Overloaded(String),
    /// The command was rejected as invalid; nothing was written.
    Invalid(String),
    /// The write may or may not have been committed.
    Unknown(String),
}

/// An applied command: its result and the index of its entry.
pub(crate) type Applied = (CommandResult, u64);
