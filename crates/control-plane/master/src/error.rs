//! The error type of this crate.

use std::io;
use std::path::PathBuf;

use quorate_admin::AdminError;
use quorate_encryption::EncryptionError;
use quorate_objects::api_address::Unusable;
use quorate_raftstore::RaftStoreError;
use tokio::task::JoinError;

/// Why a master failed to start, or stopped. The messages do not repeat their sources: report the
/// whole chain.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    #[error("--initial-masters names {0:?} twice")]
    DuplicateMaster(String),
    #[error("--initial-masters does not name this master, {0:?} (see --name)")]
    NotAnInitialMaster(String),
    #[error(transparent)]
    ApiAddress(#[from] Unusable),
    #[error(transparent)]
    Certificates(io::Error),

    #[error(
        "--encryption-key-file cannot be used with --encryption-key-command or \
         QUORATE_ENCRYPTION_KEY_COMMAND; remove one"
    )]
    ConflictingKeySources,
    #[error(
        "--encryption-key-file {} is inside --data-dir, so every copy of the data would include \
         its key; move it elsewhere",
        path.display()
    )]
    KeyFileInDataDir { path: PathBuf },
    #[error(transparent)]
    KeyFilePath(io::Error),
    #[error(transparent)]
    Keys(#[from] EncryptionError),

    #[error("invalid --data-dir")]
    DataDir(#[source] io::Error),
    #[error("--data-dir has no name; set --backup-dir")]
    UnnamedDataDir,
    #[error("invalid --backup-dir")]
    BackupDir(#[source] io::Error),
    #[error("cannot use --backup-url")]
    BackupUrl(#[source] AdminError),

    #[error("--audit-log-path=-: standard output is not rotated; remove the --audit-log-max flags")]
    AuditStdoutRotation,
    #[error("failed to start the audit log")]
    AuditStdout(#[source] io::Error),
    #[error(
        "failed to open --audit-log-path {}; under systemd, make its directory writable with \
         LogsDirectory= in `systemctl edit quorate-master`",
        path.display()
    )]
    AuditFile { path: PathBuf, source: io::Error },

    #[error("failed to rebuild the state (remove --rebuild to start without that)")]
    Rebuild(#[source] RaftStoreError),
    #[error("failed to start the store")]
    StoreStart(#[source] RaftStoreError),
    #[error("failed to record damage for repair; check the disk")]
    RecordDamage(#[source] RaftStoreError),
    #[error("starting the store")]
    StoreStartPanicked(#[source] JoinError),
    #[error("the store stopped: {0}")]
    StoreStopped(String),
    #[error("{0}")]
    RegistryFailed(String),

    #[error("{task} exited unexpectedly")]
    TaskExited { task: &'static str },
    #[error("{task} failed")]
    TaskFailed { task: &'static str, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("{task} panicked")]
    TaskPanicked { task: &'static str, source: JoinError },
}
