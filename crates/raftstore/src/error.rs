//! Error type for starting, restoring and recovering a master's store.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Why a [`crate::RaftStore`] could not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum RaftStoreError {
    /// The options contradict each other.
    #[error("invalid options: {0}")]
    Options(String),
    #[error(
        "data directory {} belongs to cluster {found:?}, not to {expected:?}; \
         use a different data directory, or start this master with that cluster's ID",
        path.display()
    )]
    OtherCluster { path: PathBuf, found: String, expected: String },
    #[error(
        "data directory {} belongs to master {found:?}, not to {expected:?}; \
         each master needs its own data directory",
        path.display()
    )]
    OtherMember { path: PathBuf, found: String, expected: String },
    #[error(
        "data directory {} is in use by process {pid}; stop that process first",
        path.display()
    )]
    Locked {
        path: PathBuf,
        /// The lock holder's PID, or "?" if unknown.
        pid: String,
    },
    /// Binding the peer address failed.
    #[error("failed to listen for peer connections on {address}: {source}{}", hint(source))]
    Listen { address: SocketAddr, source: std::io::Error },
    /// Reading or writing a file failed.
    #[error("{what} {}: {source}", path.display())]
    Io {
        /// The failed operation, such as "cannot read".
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(
        "{} is corrupt: {reason}; move the data directory away and run `quorate join` with a \
         master token, or restore a backup if this is the only master",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// Data is damaged, and no other member provides it.
    #[error("this master's data is corrupt ({damage}); {obstacle}")]
    NoCopy { damage: String, obstacle: String },
    /// A directory or a snapshot was written by a newer release.
    #[error("cannot open {}: {reason}", path.display())]
    TooNew {
        path: PathBuf,
        /// The version found, and how to fix the problem.
        reason: String,
    },
    /// Other masters are running, and their cluster is below [`quorate_store::SERVING_VERSION`].
    #[error(
        "this release cannot run beside {masters}: an earlier release is running there, below \
         cluster version 4. Either put the previous binary back, upgrade all masters to release 0.4 \
         and run `quorate upgrade finalize` first; or stop all masters, and start them with this \
         release (docs/reference/upgrades.md)"
    )]
    Outdated { masters: String },
    /// A snapshot file is corrupt or incomplete.
    #[error("cannot use snapshot {}: {reason}", path.display())]
    Snapshot { path: PathBuf, reason: String },
    /// The directory is empty, but this master's cluster was already bootstrapped.
    #[error(
        "data directory {} is empty, but the cluster of master {name:?} was already bootstrapped; \
         refusing to bootstrap a second one. If the disk is not mounted, mount it. If the data is \
         lost, run `quorate join` with a master token on this machine, or `quorate members \
         replace {name} NEW_NAME` if you start masters yourself. If it was the only master, \
         restore a backup with `quorate init --from-snapshot` or `quorate snapshot restore`",
        path.display()
    )]
    AlreadyBootstrapped { name: String, path: PathBuf },
    #[error("database {}: {reason}", path.display())]
    Database { path: PathBuf, reason: String },
    /// The cluster exists, but this member has lost its data.
    #[error(
        "master {name:?} is registered in its cluster with a different data directory: its data \
         was lost, including Raft votes and acknowledged log entries. If the disk is not mounted, \
         mount it; otherwise run `quorate join` with a master token on this machine, or \
         `quorate members replace {name} NEW_NAME` if you start masters yourself"
    )]
    LostData { name: String },
    #[error(
        "master {name:?} is not a member of its cluster; add it first (`quorate members add`), \
         then start it with --join"
    )]
    NotMember { name: String },
    #[error(
        "master {name:?} was removed from its cluster; its data directory can no longer be used"
    )]
    Removed { name: String },
    /// A quorum-loss recovery was interrupted.
    #[error("the recovery of {} was interrupted; run `quorate recover` again", path.display())]
    Recovering { path: PathBuf },
    /// Quorum-loss recovery from this master was refused.
    #[error("recovery refused: {0}")]
    NoRecovery(String),
    /// The state could not be fetched from any other member.
    #[error("failed to fetch the state from another master: {0}")]
    Fetch(String),
    #[error("raft stopped: {0}")]
    Raft(String),
}

impl RaftStoreError {
    pub(crate) fn io(what: &'static str, path: &Path, source: std::io::Error) -> Self {
        Self::Io { what, path: path.to_owned(), source }
    }

    pub(crate) fn database(path: &Path, error: rocksdb::Error) -> Self {
        Self::Database { path: path.to_owned(), reason: error.into_string() }
    }
}

fn hint(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => "; another process has this port, choose another one",
        std::io::ErrorKind::AddrNotAvailable => "; this machine does not have that address",
        _ => "",
    }
}
