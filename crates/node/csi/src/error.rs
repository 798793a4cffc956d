//! Errors of CSI operations. Their text appears in pod statuses and Events.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;
use tonic::Code;

/// Why a plugin cannot be registered.
#[derive(Debug, Error)]
pub enum PluginError {
    #[error("its name {name:.100} must be a DNS name of at most 63 bytes")]
    Name { name: String },
    #[error("its node ID must have 1 to {limit} bytes")]
    NodeId { limit: usize },
    #[error("its topology has more than {limit} keys")]
    TopologySize { limit: usize },
    #[error("its topology {key:.400}={value:.100} is not a valid label")]
    TopologyLabel { key: String, value: String },
    #[error("its type is {found:.100}; only {supported} is supported")]
    Type { found: String, supported: &'static str },
    #[error("it does not support CSI version 1")]
    Version,
}

/// Why an operation on a volume or a driver failed.
#[derive(Debug, Error)]
pub enum CsiError {
    #[error("CSI driver {0} is not registered on this node; check that its node plugin runs here")]
    NotRegistered(String),
    #[error("{method} failed ({code:?}): {message:.1000}")]
    Call {
        method: &'static str,
        code: Code,
        message: String,
        /// Whether the driver has given up. Otherwise the operation may still take effect.
        is_final: bool,
    },
    #[error("invalid plugin: {0}")]
    InvalidPlugin(#[from] PluginError),
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "the driver reported success, but {} is not a working mount; check that its pod mounts \
         the kubelet directory with mountPropagation: Bidirectional",
        .0.display()
    )]
    NotMounted(PathBuf),
    #[error("{} is still mounted after the driver's unmount; check the driver's log, or unmount it", .0.display())]
    StillMounted(PathBuf),
    #[error("the file system at {} does not respond; check its storage", .0.display())]
    Hung(PathBuf),
    #[error("the volume was detached while mounted; waiting for the pods that used it to end")]
    Reattached,
    #[error("an inline volume and a PersistentVolume are both named \"{0}\"; rename the former")]
    NameTaken(String),
    #[error("the operation was interrupted")]
    Interrupted,
}

impl CsiError {
    /// A function for `map_err`.
    pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::Io { path, source }
    }

    pub(super) fn is_final(&self) -> bool {
        matches!(self, Self::Call { is_final: true, .. })
    }

    pub(super) fn has_code(&self, wanted: Code) -> bool {
        matches!(self, Self::Call { code, .. } if *code == wanted)
    }
}
