//! Why a pod's CSI volume cannot be mounted or released.

use std::io;
use std::path::PathBuf;

use quorate_csi::CsiError;

use crate::pods::env::EnvError;
use crate::pods::tokens::TokenError;

#[derive(Debug, thiserror::Error)]
pub enum CsiVolumeError {
    #[error(transparent)]
    Driver(#[from] CsiError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("there is no CSIDriver \"{driver}\" with {wanted} in its volumeLifecycleModes")]
    Lifecycle { driver: String, wanted: &'static str },
    #[error("waiting for a master to confirm that it still belongs to this node")]
    Unconfirmed,
    #[error("waiting for VolumeAttachment {name} to be attached")]
    NotAttached { name: String },
    #[error("{source} (namespace \"{namespace}\")")]
    Secret { source: EnvError, namespace: String },
    #[error("key \"{key}\" of secret \"{name}\" must be UTF-8 for CSI")]
    BinarySecret { key: String, name: String },
    #[error("volume \"{name}\" has volumeMode Block; use volumeDevices")]
    BlockMounted { name: String },
    #[error(
        "volumeDevices: volume \"{name}\" is not a CSI volume with volumeMode Block; use \
         volumeMounts"
    )]
    NotBlock { name: String },
    #[error("failed to set up {path}: {source}")]
    KubeletDir { path: PathBuf, source: io::Error },
    #[error("Docker does not see the mount at {path}; run the agent in Docker's mount namespace")]
    NotVisible { path: PathBuf },
    #[error("failed to apply fsGroup: {source}")]
    FsGroup { source: io::Error },
    #[error(
        "waiting for a master to record that it is in use. A disk waits while another Node has it \
         in status.volumesInUse: stop its pods there or, if that machine is powered off, taint it \
         node.kubernetes.io/out-of-service"
    )]
    NotInUse,
    #[error("waiting for a master to record that its last use has ended")]
    StillListed,
    #[error("its VolumeAttachment has just been replaced")]
    AttachmentReplaced,
    #[error("volume \"{name}\" is not mounted as a file system")]
    NotMounted { name: String },
    #[error("failed to unmount a subPath: {source}")]
    UnmountSubPath { source: io::Error },
}
