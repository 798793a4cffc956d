//! Error type for starting, restoring and recovering a master's store.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Why a [`crate::RaftStore`] could not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum RaftStoreError {
    /// The options contradict each other.
    #[error("invalid options: {0}")]
    Options(String),
    /// The directory belongs to another cluster.
    #[error(
        "data directory {} belongs to cluster {found:?}, not to {expected:?}; \
         use a different data directory, or start this master with that cluster's ID",
        path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster it belongs to.
        found: String,
        /// The cluster asked for.
        expected: String,
    },
    /// The directory belongs to another member.
    #[error(
        "data directory {} belongs to master {found:?}, not to {expected:?}; \
         each master needs its own data directory",
        path.display()
    )]
    OtherMember {
        /// The directory.
        path: PathBuf,
        /// The master it belongs to.
        found: String,
        /// The master asked for.
        expected: String,
    },
    /// Another process uses the directory.
    #[error(
        "data directory {} is in use by process {pid}; stop that process first",
        path.display()
    )]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The process, or "?" when it is not known.
        pid: String,
    },
    /// The peer port is taken or not ours.
    #[error("failed to listen for peer connections on {address}: {source}{}", hint(source))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// Reading or writing a file failed.
    #[error("{what} {}: {source}", path.display())]
    Io {
        /// What was attempted.
        what: &'static str,
        /// On which file.
        path: PathBuf,
        /// Why it failed.
        source: std::io::Error,
    },
    /// A file says something impossible.
    #[error(
        "{} is corrupt: {reason}; restore the directory, or remove this member and add it again",
        path.display()
    )]
    Damaged {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A directory or a snapshot was written by a newer release.
    #[error("cannot open {}: {reason}", path.display())]
    TooNew {
        /// The directory or file.
        path: PathBuf,
        /// Its version, and the remedy.
        reason: String,
    },
    /// A snapshot file is not intact.
    #[error("cannot use snapshot {}: {reason}", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The directory is empty, and this master has founded its cluster before.
    #[error(
        "data directory {} is empty, but the cluster of master {name:?} was already bootstrapped; \
         refusing to bootstrap a second one. If the disk is not mounted, mount it. If the data is \
         lost, run `quorate members remove {name}` against another master and rejoin under a new \
         name; if it was the only master, use `quorate snapshot restore`",
        path.display()
    )]
    AlreadyBootstrapped {
        /// This master.
        name: String,
        /// Its data directory.
        path: PathBuf,
    },
    /// RocksDB refused.
    #[error("database {}: {reason}", path.display())]
    Database {
        /// Its directory.
        path: PathBuf,
        /// RocksDB's words.
        reason: String,
    },
    /// This member's data is gone while the cluster exists.
    #[error(
        "master {name:?} is registered in its cluster with a different data directory: its data \
         was lost, including Raft votes and acknowledged log entries. If the disk is not mounted, \
         mount it; otherwise run `quorate join` with a master token on this machine, or \
         `quorate members replace {name} NEW_NAME` if you start masters yourself"
    )]
    LostData {
        /// This member.
        name: String,
    },
    /// The cluster exists and does not know this master.
    #[error(
        "master {name:?} is not a member of its cluster; add it first (`quorate members add`), \
         then start it with --join"
    )]
    NotMember {
        /// This master.
        name: String,
    },
    /// This member was removed.
    #[error(
        "master {name:?} was removed from its cluster; its data directory can no longer be used"
    )]
    Removed {
        /// This master.
        name: String,
    },
    /// A recovery was begun and not finished.
    #[error("the recovery of {} was interrupted; run `quorate recover` again", path.display())]
    Recovering {
        /// The data directory.
        path: PathBuf,
    },
    /// The cluster must not go on from this master alone.
    #[error("recovery refused: {0}")]
    NoRecovery(String),
    /// No other member has sent its state.
    #[error("failed to fetch the state from another master: {0}")]
    Fetch(String),
    /// Raft stopped.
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
