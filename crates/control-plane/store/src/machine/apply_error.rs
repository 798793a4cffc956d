//! Error type of command execution: a deterministic rejection, or a storage failure.

use crate::backend::BackendError;
use crate::command::Rejection;
use crate::error::StoreError;

/// Why a command was not applied.
#[derive(Debug)]
pub(super) enum ApplyError {
    /// Deterministic: every replica rejects the command.
    Rejected(Rejection),
    /// Fatal for this replica.
    Storage(BackendError),
}

impl From<Rejection> for ApplyError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<ApplyError> for StoreError {
    fn from(refusal: ApplyError) -> Self {
        match refusal {
            ApplyError::Rejected(rejection) => rejection.into(),
            ApplyError::Storage(error) => error.into(),
        }
    }
}

impl From<BackendError> for ApplyError {
    fn from(error: BackendError) -> Self {
        Self::Storage(error)
    }
}
