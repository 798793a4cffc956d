//! Why a pod's spec cannot be translated for the container runtime.

use std::io;

use crate::pods::budget::BudgetError;
use crate::pods::env::EnvError;
use crate::pods::etc_files::HostnameTooLong;
use crate::pods::volumes::VolumeError;

#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    #[error(transparent)]
    Budget(#[from] BudgetError),
    #[error(transparent)]
    Env(#[from] EnvError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Hostname(#[from] HostnameTooLong),
    #[error("{0}")]
    RuntimeClass(String),
    #[error("{0}")]
    Devices(String),
    #[error("{0}")]
    UnsupportedPod(&'static str),
    #[error("container \"{name}\": {message}")]
    UnsupportedContainer { name: String, message: &'static str },
    #[error("annotation {key}: {why}")]
    Annotation { key: String, why: String },
    #[error("the pod has no spec")]
    NoSpec,
    #[error("failed to write resolv.conf and hosts: {source}")]
    EtcFiles { source: io::Error },
    #[error("terminationMessagePath: {source}")]
    TerminationLog { source: io::Error },
    #[error("runAsNonRoot is set and runAsUser is 0")]
    RootUser,
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user \
         is non-root; set runAsUser"
    )]
    NonNumericUser { name: String },
    #[error("container has runAsNonRoot and image will run as root; set runAsUser")]
    RootImage,
    #[error("seccompProfile of type Localhost is not supported; use RuntimeDefault")]
    LocalhostSeccomp,
}
