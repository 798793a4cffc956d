//! Fatal errors: the reasons why the agent fails to start or exits.

use std::path::PathBuf;

use quorate_runtime::RuntimeError;
use thiserror::Error;

/// An error that terminates the agent. All other errors are handled internally.
#[derive(Debug, Error)]
pub enum AgentError {
    #[error("{0}")]
    Options(String),
    /// The data directory cannot be used.
    #[error("data directory {}: {message}", path.display())]
    DataDir {
        path: PathBuf,
        /// The problem and how to fix it.
        message: String,
    },
    /// The container runtime cannot be used.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(
        "the master at {master} belongs to cluster {theirs}, this node to cluster {ours}; use \
         that cluster's masters, or an empty --data-dir to join the other cluster"
    )]
    WrongCluster {
        /// URL of the master.
        master: String,
        /// The master's cluster id.
        theirs: String,
        /// This node's cluster id.
        ours: String,
    },
    /// A master refused the agent before any master had accepted it.
    #[error("{0}")]
    Refused(String),
    /// Another machine is registered under this node name. Holds the master's error message.
    #[error("{0}")]
    Duplicate(String),
    /// A newer agent of the same node has registered.
    #[error("another agent of node {0} has started and took over; stop one of the two")]
    Replaced(String),
    /// The agent could not carry out a shutdown request.
    #[error("node shutdown failed: {0}")]
    Shutdown(String),
}

impl AgentError {
    /// Keeps only the message, which already names the cause: the binary prints every source.
    pub(crate) fn options(error: impl std::error::Error) -> Self {
        Self::Options(error.to_string())
    }
}
