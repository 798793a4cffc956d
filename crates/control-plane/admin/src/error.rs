//! The crate's error type.

use quorate_registry::RegistryError;
use quorate_store::StoreError;

/// Why an operation failed. Each message is for the operator and names the remedy.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The request is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The cluster is not in a state that allows it.
    #[error("{0}")]
    Precondition(String),
    /// What the request names does not exist.
    #[error("{0}")]
    NotFound(String),
    /// What the request would create exists.
    #[error("{0}")]
    AlreadyExists(String),
    /// The caller may not do it.
    #[error("{0}")]
    Forbidden(String),
    /// Nothing was done; another master, or a later attempt, may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A file, a command or an external service failed.
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

pub type Result<T, E = AdminError> = std::result::Result<T, E>;
