//! CLI errors, formatted like those of `kubectl`.

use std::io;

use quorate_client::{ClientError, Code};
use quorate_pki::Refusal;

/// The oldest cluster version at which all commands work.
pub const OLDEST_CLUSTER_VERSION: u32 = 4;

/// Why a command failed. Its text is what goes to standard error.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A failure that no caller tells apart from others.
    #[error("error: {0}")]
    Local(String),
    /// No master completed a call, or the outcome of a write is unknown. It may succeed later.
    #[error("error: {0}")]
    Unanswered(Box<ClientError>),
    /// A master's refusal.
    #[error("Error from server ({reason}): {message}")]
    Server {
        /// `NotFound`, `AlreadyExists`, …
        reason: String,
        message: String,
    },
    /// The cluster's version is older than this CLI supports.
    #[error(
        "error: the cluster is too old for this CLI: its cluster version is {0}, and \
         {OLDEST_CLUSTER_VERSION} is needed; upgrade it as `quorate upgrade plan` says, or use the CLI \
         of the masters' release"
    )]
    TooOld(u32),
    /// A message that needs no prefix.
    #[error("{0}")]
    Plain(String),
    /// The command has printed its failure already.
    #[error("")]
    Reported,
    /// The reader of standard output has exited. The exit code is 0.
    #[error("")]
    BrokenPipe,
}

/// The error of a hook, whose type belongs to a crate that only the binary links.
pub type HookError = Box<dyn std::error::Error + Send + Sync>;

/// The error of a command or a hook that the client-only binary lacks.
#[derive(Debug, thiserror::Error)]
#[error(
    "this command is not in the client-only build; run it on a Linux machine with the full \
     quorate package, such as a master"
)]
pub struct ServerOnly;

pub type Result<T, E = CliError> = std::result::Result<T, E>;

impl CliError {
    pub fn local(message: impl Into<String>) -> Self {
        Self::Local(message.into())
    }

    /// The text without the `error:` prefix, for use inside another message.
    #[must_use]
    pub fn message(&self) -> String {
        match self {
            Self::Local(message) | Self::Server { message, .. } => message.clone(),
            Self::Unanswered(error) => error.message.clone(),
            Self::TooOld(_) => self.to_string().replacen("error: ", "", 1),
            other => other.to_string(),
        }
    }

    /// Is it a master's answer with this reason?
    #[must_use]
    pub fn is(&self, wanted: &str) -> bool {
        matches!(self, Self::Server { reason, .. } if reason == wanted)
    }

    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.is("NotFound")
    }
}

/// Whether a master refused the client certificate as revoked. Masters report every [`Refusal`]
/// with the same code and reason, so only the message identifies it.
pub fn is_revoked(error: &ClientError) -> bool {
    error.code == Code::Unauthenticated && error.message.contains(&Refusal::Revoked.to_string())
}

/// `None` for an object that does not exist.
pub(crate) fn unless_absent<T>(result: Result<T, ClientError>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?)),
    }
}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::BrokenPipe
        } else {
            Self::Local(error.to_string())
        }
    }
}

impl From<HookError> for CliError {
    fn from(error: HookError) -> Self {
        Self::Local(error.to_string())
    }
}

impl From<serde_json::Error> for CliError {
    fn from(error: serde_json::Error) -> Self {
        Self::Local(format!("cannot write JSON: {error}"))
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        if !error.tried.is_empty() || error.outcome_unknown() {
            return Self::Unanswered(Box::new(error));
        }
        if error.is_invalid() && error.message.contains(" is invalid: ") {
            return Self::Plain(format!("The {}", error.message));
        }
        Self::Server { reason: error.reason, message: error.message }
    }
}

impl From<quorate_client::ClusterFileError> for CliError {
    fn from(error: quorate_client::ClusterFileError) -> Self {
        Self::Local(error.to_string())
    }
}
