//! Data directory identity and lock: `identity.json` records which cluster and member own the
//! directory, `identity.copy.json` repairs it, and a lock file keeps a second process out.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read as _, Seek as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use quorate_fs_util::replace_file;
use quorate_store::{
    ClusterInfo, ClusterVersion, MemberId, NEWEST_VERSION, OLDEST_VERSION, too_new,
};
use serde::{Deserialize, Serialize};

use crate::disk::checked_json::{self, Decoded};
use crate::disk::files::{self, PRIVATE_FILE};
use crate::error::RaftStoreError;
use crate::log::extent_path;
use crate::options::{Options, initial_nodes};
use crate::peer::Peers;
use crate::raft::types::{MemberInfo, MemberNode};
use crate::recovery::repair::journal::JOURNAL;
use crate::recovery::restore::remove;

const FILE: &str = "identity.json";
/// Written before [`FILE`]. Release 0.3 and earlier leave it alone, so it can be stale.
const COPY: &str = "identity.copy.json";
/// Marker file written once a member learns that it was removed. Without it, the member would serve
/// stale data after each restart by its supervisor, until it detected the removal again.
pub(crate) const REMOVED: &str = "removed";
/// Marker file that exists while [`crate::recover`] runs, when the directory is between two epochs.
pub(crate) const RECOVERING: &str = "recovering";

/// Contents of `identity.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub cluster_id: String,
    pub member_id: MemberId,
    pub name: String,
    /// Random ID chosen when the directory was created; see [`crate::membership::bootstrap`].
    pub instance: u64,
    /// The cluster version of the directory's content. This and the following fields are copies of
    /// replicated state, for use before the databases are open; see
    /// [`crate::membership::cluster_version`].
    #[serde(default = "oldest_version")]
    pub version: ClusterVersion,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<u64>,
    #[serde(default)]
    pub peers: Vec<KnownPeer>,
}

/// The last known details of another member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownPeer {
    pub id: MemberId,
    pub name: String,
    pub peer_url: String,
    pub voter: bool,
}

/// The fields that every future `identity.json` format must keep.
#[derive(Deserialize)]
struct Versioned {
    version: ClusterVersion,
}

fn oldest_version() -> ClusterVersion {
    OLDEST_VERSION
}

/// Exclusive lock on the data directory, released on drop.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    _file: File,
}

impl DirectoryLock {
    /// Locks an existing master's data directory and returns its identity.
    pub(crate) fn of_master(directory: &Path) -> Result<(Self, Identity), RaftStoreError> {
        let empty = || {
            let text = "is not a master's data directory: it is empty, or its disk is not mounted";
            RaftStoreError::Options(format!("{} {text}", directory.display()))
        };
        Identity::read(directory)?.ok_or_else(empty)?;
        let lock = Self::acquire(directory)?;
        // Read again: the previous lock holder may have changed the identity.
        Ok((lock, Identity::read(directory)?.ok_or_else(empty)?))
    }

    /// Locks `directory`, which must exist. A directory from a newer release is refused unmodified.
    pub(crate) fn acquire(directory: &Path) -> Result<Self, RaftStoreError> {
        Identity::read(directory)?;
        let path = directory.join("lock");
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(|error| RaftStoreError::io("cannot open", &path, error))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                // The PID is only for the error message; it is "?" if the file is unreadable.
                let _ = file.read_to_string(&mut pid);
                let pid = if pid.trim().is_empty() { "?".into() } else { pid.trim().to_owned() };
                return Err(RaftStoreError::Locked { path: directory.to_owned(), pid });
            }
            Err(TryLockError::Error(error)) => {
                return Err(RaftStoreError::io("cannot lock", &path, error));
            }
        }
        let write = |file: &mut File| -> std::io::Result<()> {
            file.set_len(0)?;
            file.rewind()?;
            writeln!(file, "{}", std::process::id())
        };
        write(&mut file).map_err(|error| RaftStoreError::io("cannot write", &path, error))?;
        Ok(Self { _file: file })
    }
}

impl Identity {
    pub(crate) fn new(options: &Options, member_id: MemberId) -> Self {
        Self {
            cluster_id: options.cluster_id.clone(),
            member_id,
            name: options.name.clone(),
            instance: rand::random_range(1..=u64::MAX),
            version: OLDEST_VERSION,
            incarnation: None,
            peers: Vec::new(),
        }
    }

    pub(crate) fn cluster(&self) -> ClusterInfo {
        ClusterInfo { version: self.version, incarnation: self.incarnation }
    }

    /// Creates peer clients for querying the other members while this member is not running.
    pub(crate) fn connect(&self, options: &Options) -> Result<Arc<Peers>, RaftStoreError> {
        let peers = Peers::new(&options.cluster_id, options.tls.clone(), options.timers())?;
        peers.credentials.set(self.member_id, self.cluster());
        Ok(peers)
    }

    /// The other members as last recorded, or the other initial members if none are recorded yet.
    pub(crate) fn others(&self, options: &Options) -> BTreeMap<MemberId, MemberNode> {
        if self.peers.is_empty() && self.incarnation.is_none() {
            let mut initial = initial_nodes(&options.initial_members);
            initial.retain(|_, info| info.name != self.name);
            return initial;
        }
        let node = |peer: &KnownPeer| {
            let (name, peer_url) = (peer.name.clone(), peer.peer_url.clone());
            (peer.id, MemberNode::new(MemberInfo { name, peer_url, ..MemberInfo::default() }))
        };
        self.peers.iter().map(node).collect()
    }

    /// Reads `identity.json`, or its copy if that is damaged; `None` if the directory is new.
    pub(crate) fn read(directory: &Path) -> Result<Option<Self>, RaftStoreError> {
        let progress = |it: &Self| (it.member_id, it.version, it.incarnation, !it.peers.is_empty());
        let has_data = ["log", "state"].iter().any(|name| directory.join(name).exists());
        let copy = Self::read_file(directory, COPY).ok().flatten().map(|(copy, _)| copy);
        match (Self::read_file(directory, FILE), copy) {
            (Ok(Some((found, true))), Some(copy))
                if copy.instance == found.instance && progress(&copy) > progress(&found) =>
            {
                Ok(Some(copy))
            }
            (Ok(None), None) if directory.join("log").exists() => {
                let reason = "the file is missing, but a Raft log exists".into();
                Err(RaftStoreError::Damaged { path: directory.join(FILE), reason })
            }
            (Ok(None), copy) => Ok(copy.filter(|_| has_data)),
            (Err(RaftStoreError::Damaged { .. }), Some(copy)) => Ok(Some(copy)),
            (found, _) => Ok(found?.map(|(found, _)| found)),
        }
    }

    /// Also returns whether the file has a checksum.
    fn read_file(directory: &Path, name: &str) -> Result<Option<(Self, bool)>, RaftStoreError> {
        let path = directory.join(name);
        let read =
            files::read(&path).map_err(|error| RaftStoreError::io("cannot read", &path, error));
        let Some(bytes) = read? else { return Ok(None) };
        let damaged = |error: std::io::Error| RaftStoreError::Damaged {
            path: path.clone(),
            reason: error.to_string(),
        };
        let Decoded { value, is_checked } = checked_json::decode(&bytes).map_err(damaged)?;
        if let Ok(Versioned { version }) = Versioned::deserialize(&value)
            && version > NEWEST_VERSION
        {
            let path = directory.to_owned();
            return Err(RaftStoreError::TooNew { path, reason: too_new(version) });
        }
        let identity = serde_json::from_value(value).map_err(|error| damaged(error.into()))?;
        Ok(Some((identity, is_checked)))
    }

    /// Names an identity file of a used directory that is missing or damaged.
    pub(crate) fn damage(directory: &Path) -> Option<String> {
        for name in [FILE, COPY] {
            match Self::read_file(directory, name) {
                Ok(Some((_, true))) => {}
                Ok(None) | Err(RaftStoreError::Damaged { .. }) => {
                    return Some(format!("{name} is missing or damaged"));
                }
                // An older release wrote it, or the error says nothing about its content.
                Ok(Some((_, false))) | Err(_) => break,
            }
        }
        None
    }

    /// Checks the directory's identity against `self`, or writes `self` if the directory is new.
    /// Also returns whether it was new. The member ID on disk takes precedence over the position in
    /// the list of initial masters.
    pub(crate) fn claim(self, directory: &Path) -> Result<(Self, bool), RaftStoreError> {
        if let Some(found) = Self::read(directory)? {
            found.check(&self, directory)?;
            found.write_to(directory)?;
            return Ok((found, false));
        }
        forget_previous_owner(directory)?;
        self.write_to(directory)?;
        Ok((self, true))
    }

    fn check(&self, expected: &Self, directory: &Path) -> Result<(), RaftStoreError> {
        if self.cluster_id != expected.cluster_id {
            return Err(RaftStoreError::OtherCluster {
                path: directory.to_owned(),
                found: self.cluster_id.clone(),
                expected: expected.cluster_id.clone(),
            });
        }
        if self.name != expected.name {
            return Err(RaftStoreError::OtherMember {
                path: directory.to_owned(),
                found: self.name.clone(),
                expected: expected.name.clone(),
            });
        }
        Ok(())
    }

    /// Writes this identity to both files in `directory`, unless they hold it already.
    pub(crate) fn write_to(&self, directory: &Path) -> Result<(), RaftStoreError> {
        for path in [COPY, FILE].map(|name| directory.join(name)) {
            let failed = |error| RaftStoreError::io("cannot write", &path, error);
            let json = checked_json::encode(self).map_err(failed)?;
            if !std::fs::read(&path).is_ok_and(|present| present == json) {
                replace_file(&path, &json, PRIVATE_FILE).map_err(failed)?;
            }
        }
        Ok(())
    }
}

/// Removes the records about an earlier member's data from a directory that has no identity.
pub(crate) fn forget_previous_owner(directory: &Path) -> Result<(), RaftStoreError> {
    let records =
        [directory.join(COPY), directory.join(JOURNAL), extent_path(&directory.join("log"))];
    records.iter().try_for_each(|path| remove(path))
}

#[cfg(test)]
#[path = "identity_test.rs"]
mod tests;
