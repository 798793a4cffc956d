//! Result types of a proposal: applied, certainly not written, or unknown.

use quorate_store::CommandResult;

/// Why a proposal did not return an applied result.
#[derive(Clone, Debug)]
pub(crate) enum ProposeError {
    /// Another master leads, or none; nothing was written.
    NotLeader,
    /// Too much is in flight; nothing was written.
    Overloaded(String),
    /// Nothing was written.
    Invalid(String),
    /// It may or may not be written.
    Unknown(String),
}

/// An applied command: its result and the index of its entry.
pub(crate) type Applied = (CommandResult, u64);
