//! Why a volume cannot be provided.

use std::io;
use std::path::PathBuf;

use quorate_resources::reservation::NoSpace;
use quorate_runtime::RuntimeError;

use super::mounter::NOT_VISIBLE;
use crate::pods::budget::BudgetError;
use crate::pods::env::EnvError;
use crate::pods::tokens::TokenError;

/// The kubelet's words for a hostPath of the wrong type.
pub const HOST_PATH_CHECK: &str = "hostPath type check failed";

#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error(transparent)]
    Budget(#[from] BudgetError),
    #[error(transparent)]
    Env(#[from] EnvError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("{NOT_VISIBLE}")]
    NotVisible,
    #[error("{0}")]
    InvalidNfs(String),
    #[error("{path}: {source}")]
    StartMarker { path: PathBuf, source: io::Error },
    #[error("this volume type is not supported")]
    UnsupportedType,
    #[error("volume \"{name}\": {source}")]
    InVolume { name: String, source: Box<Self> },
    #[error("failed to create {path}: {source}")]
    CreateHostPath { path: PathBuf, source: io::Error },
    #[error("hostPath type \"{kind}\" is not supported")]
    UnknownHostPathType { kind: String },
    #[error("{HOST_PATH_CHECK}: {path} is not a {expected}{hint}")]
    WrongHostPathType { path: PathBuf, expected: &'static str, hint: &'static str },
    #[error("clusterTrustBundle sources are not supported; use a ConfigMap")]
    ClusterTrustBundle,
    #[error("podCertificate sources are not supported; use a Secret")]
    PodCertificate,
    #[error("the service account token is not available yet")]
    NoToken,
    #[error("key \"{key}\" not found")]
    KeyNotFound { key: String },
    #[error("item \"{item}\" needs fieldRef or resourceFieldRef")]
    NoReference { item: String },
    #[error("{name} is not installed on this node; install it")]
    ToolMissing { name: &'static str },
    #[error("failed to run ldd: {source}")]
    Ldd { source: io::Error },
    #[error("no volume \"{name}\" in the pod")]
    NotInPod { name: String },
    #[error("subPath \"{path}\" of volume \"{volume}\": {source}")]
    SubPath { path: String, volume: String, source: io::Error },
    #[error("failed to remove the disk copy of a Secret volume: {source}")]
    RemoveDiskCopy { source: io::Error },
    #[error("failed to create the mount point {target}: {source}")]
    MountPoint { target: String, source: io::Error },
    #[error("the shared directory {device}: {source}")]
    InSharedDirectory { device: String, source: Box<Self> },
    #[error("it has no spec")]
    NoSpec,
    #[error("it is on node {node}, not on this node")]
    OnOtherNode { node: String },
    #[error(
        "its type is not supported; use hostPath, local, nfs, csi, or a StorageClass of {provisioner}"
    )]
    UnsupportedPersistentVolume { provisioner: &'static str },
}

impl VolumeError {
    pub(super) fn is_no_space(&self) -> bool {
        match self {
            Self::InVolume { source, .. } => source.is_no_space(),
            Self::Io(error) => error.kind() == io::ErrorKind::StorageFull,
            other => matches!(other, Self::NoSpace(_)),
        }
    }
}
