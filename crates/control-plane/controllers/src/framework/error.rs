//! Error types of the controllers and the controller manager.

use quorate_registry::RegistryError;

/// Why a reconciliation failed.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The object was modified concurrently.
    #[error("conflict: {0}")]
    Conflict(String),
    #[error("not found: {0}")]
    NotFound(String),
    #[error("already exists: {0}")]
    AlreadyExists(String),
    /// The store is in a newer term, so this master has lost leadership.
    #[error("leadership lost: {0}")]
    Fenced(String),
    /// The write may or may not take effect.
    #[error("outcome unknown: {0}")]
    OutcomeUnknown(String),
    /// Any other error; retried with backoff.
    #[error("{0}")]
    Other(String),
}

impl ControllerError {
    /// Whether the error is expected in normal operation and needs no warning.
    #[must_use]
    pub fn is_benign(&self) -> bool {
        matches!(self, Self::Conflict(_) | Self::NotFound(_) | Self::Fenced(_))
    }
}

impl From<serde_json::Error> for ControllerError {
    fn from(error: serde_json::Error) -> Self {
        Self::Other(format!("failed to encode or decode object: {error}"))
    }
}

impl From<RegistryError> for ControllerError {
    fn from(error: RegistryError) -> Self {
        let text = error.to_string();
        match &error {
            RegistryError::Conflict { .. } => Self::Conflict(text),
            RegistryError::NotFound { .. } => Self::NotFound(text),
            RegistryError::AlreadyExists { .. } => Self::AlreadyExists(text),
            RegistryError::Fenced(_) => Self::Fenced(text),
            RegistryError::OutcomeUnknown(_) => Self::OutcomeUnknown(text),
            _ => Self::Other(text),
        }
    }
}

/// Why the controller manager stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum LeaderError {
    /// A task panicked, which is a bug. The process must exit rather than run without that task.
    #[error("controller manager task \"{task}\" failed: {reason}")]
    TaskFailed {
        task: String,
        /// The task's panic message or error.
        reason: String,
    },
}
