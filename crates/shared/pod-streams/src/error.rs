//! Errors of upgrade requests.

/// Why an upgrade request is refused.
#[derive(Clone, Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The request is malformed.
    #[error("{0}")]
    BadRequest(String),
    /// The client offers no supported subprotocol.
    #[error("{0}")]
    UnsupportedProtocol(String),
}
