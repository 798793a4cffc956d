//! Data directory of the agent: lock, format version, owner and saved master URLs. The lock keeps
//! out a second agent; `identity.json` keeps out the agent of another node or cluster.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use quorate_fs_util::replace_file;
use quorate_node_fs::{PRIVATE_DIR_MODE, PRIVATE_FILE_MODE};
use serde::{Deserialize, Serialize};

use crate::error::AgentError;

/// Subdirectory for pod files, in both the data and the memory directory. The files must be
/// readable by any container user, so this directory is what keeps other host users out.
pub const PODS_DIR: &str = "pods";

/// Format version of the data directory. Version 1 has no `format` file. Version 2 adds it,
/// `machine.json` and some fields of `assignments.json`, all of which a version 1 agent ignores.
const FORMAT: u32 = 2;
const FORMAT_FILE: &str = "format";

/// File with the masters' URLs, one per line.
const MASTERS_FILE: &str = "masters";

/// Why a data directory's format is unusable.
#[derive(Debug, thiserror::Error)]
enum FormatError {
    #[error("failed to read {FORMAT_FILE:?}: {source}")]
    Read { source: io::Error },
    #[error(
        "its format is version {format}, and this agent reads versions 1 to {FORMAT}; run the \
         newer quorate that wrote it"
    )]
    TooNew { format: u32 },
    #[error("{FORMAT_FILE:?} does not hold a version number: {source}")]
    Invalid { source: std::num::ParseIntError },
}

/// The last saved master URLs, which may differ from those configured at the first start. Empty if
/// none were saved.
#[must_use]
pub fn known_masters(data_dir: &Path) -> Vec<String> {
    let text = fs::read_to_string(data_dir.join(MASTERS_FILE)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Saves the URLs that [`known_masters`] reads.
///
/// # Errors
/// If the disk write fails.
pub fn save_masters(data_dir: &Path, urls: &[String]) -> io::Result<()> {
    let text = urls.join("\n") + "\n";
    replace_file(&data_dir.join(MASTERS_FILE), text.as_bytes(), PRIVATE_FILE_MODE)
}

/// Content of identity.json.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub cluster_id: String,
    pub node_name: String,
}

/// A data directory, locked exclusively until this value is dropped.
pub struct DataDir {
    path: PathBuf,
    lock: Flock<File>,
}

impl DataDir {
    /// Creates the directory if necessary and locks it.
    ///
    /// # Errors
    /// If the directory cannot be created, is locked by another process, or has a format newer than
    /// this build supports.
    pub fn open(path: &Path) -> Result<Self, AgentError> {
        let refuse = |message: String| AgentError::DataDir { path: path.to_owned(), message };
        let format = read_format(path).map_err(|e| refuse(e.to_string()))?;
        fs::create_dir_all(path).map_err(|e| refuse(format!("failed to create it: {e}")))?;
        // Docker accepts only absolute paths.
        let path = path.canonicalize().map_err(|e| refuse(e.to_string()))?;
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join("lock"))
            .map_err(|e| refuse(format!("failed to open its lock file: {e}")))?;
        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| {
            refuse("another agent is using it; stop that agent or use another --data-dir".into())
        })?;
        let pods = path.join(PODS_DIR);
        fs::create_dir_all(&pods)
            .and_then(|()| fs::set_permissions(&pods, Permissions::from_mode(PRIVATE_DIR_MODE)))
            .map_err(|e| refuse(format!("failed to create private directory {PODS_DIR:?}: {e}")))?;
        if format < FORMAT {
            replace_file(
                &path.join(FORMAT_FILE),
                format!("{FORMAT}\n").as_bytes(),
                PRIVATE_FILE_MODE,
            )
            .map_err(|e| refuse(format!("failed to write {FORMAT_FILE:?}: {e}")))?;
        }
        Ok(Self { path, lock })
    }

    /// Device and inode of the lock file. Within one boot, only one process at a time can hold the
    /// lock with this id.
    ///
    /// # Errors
    /// If the lock file's metadata cannot be read.
    pub fn lock_id(&self) -> io::Result<String> {
        quorate_host::file_id(&self.lock)
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The id of the cluster that owns the directory, or `None` if it has not been claimed yet.
    ///
    /// # Errors
    /// If the directory belongs to another node, or to a cluster other than `cluster`.
    pub fn cluster(&self, node: &str, cluster: Option<&str>) -> Result<Option<String>, AgentError> {
        let refuse = |message: String| AgentError::DataDir { path: self.path.clone(), message };
        let text = match fs::read(self.path.join("identity.json")) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(refuse(format!("failed to read identity.json: {e}"))),
        };
        let identity: Identity = serde_json::from_slice(&text)
            .map_err(|e| refuse(format!("identity.json is corrupt: {e}")))?;
        if identity.node_name != node {
            return Err(refuse(format!(
                "it belongs to node \"{}\", not to \"{node}\"; use another --data-dir or that name",
                identity.node_name
            )));
        }
        if cluster.is_some_and(|cluster| cluster != identity.cluster_id) {
            return Err(refuse(format!(
                "it belongs to cluster {}, not to {}; check --cluster-id, or after a restore run \
                 `quorate purge` with this --data-dir",
                identity.cluster_id,
                cluster.unwrap_or_default()
            )));
        }
        Ok(Some(identity.cluster_id))
    }

    /// Allocates and persists the incarnation number of this start: `now`, or the previous number
    /// plus one if that is greater. Masters reject the older of two agents, so the number must
    /// increase even if the clock was set back.
    ///
    /// # Errors
    /// If the disk write fails.
    pub fn incarnation(&self, now: u64) -> Result<u64, AgentError> {
        let path = self.path.join("incarnation");
        let last = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u64>().ok());
        let next = last.map_or(now, |last| now.max(last.saturating_add(1)));
        replace_file(&path, format!("{next}\n").as_bytes(), PRIVATE_FILE_MODE).map_err(|e| {
            AgentError::DataDir {
                path: self.path.clone(),
                message: format!("failed to write the incarnation file: {e}"),
            }
        })?;
        Ok(next)
    }

    /// Records the node and cluster that own the directory.
    ///
    /// # Errors
    /// If the disk write fails.
    pub fn claim(&self, node: &str, cluster: &str) -> Result<(), AgentError> {
        let identity = Identity { cluster_id: cluster.to_owned(), node_name: node.to_owned() };
        let text = serde_json::to_vec_pretty(&identity).unwrap_or_default();
        replace_file(&self.path.join("identity.json"), &text, PRIVATE_FILE_MODE).map_err(|e| {
            AgentError::DataDir {
                path: self.path.clone(),
                message: format!("failed to write identity.json: {e}"),
            }
        })
    }
}

/// Reads the format version of a data directory, and fails if this build does not support it.
/// Writes nothing.
fn read_format(path: &Path) -> Result<u32, FormatError> {
    let text = match fs::read_to_string(path.join(FORMAT_FILE)) {
        Ok(text) => text,
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(1);
        }
        Err(e) => return Err(FormatError::Read { source: e }),
    };
    match text.trim().parse() {
        Ok(format) if format <= FORMAT => Ok(format),
        Ok(format) => Err(FormatError::TooNew { format }),
        Err(e) => Err(FormatError::Invalid { source: e }),
    }
}

#[cfg(test)]
#[path = "data_dir_test.rs"]
mod tests;
