//! Data directory of the agent: lock, format version, owner and saved master URLs. The lock keeps
//! out a second agent; `identity.json` keeps out the agent of another node or cluster.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use quorate_fs_util::replace_file;
use serde::{Deserialize, Serialize};

use crate::error::AgentError;

/// Subdirectory for the pods' files. These include Secrets that any container user may need to
/// read, so it is closed to other host users; the data directory itself may be open to them.
pub const PODS_DIR: &str = "pods";
/// Mode of directories that only the agent's user may enter.
pub const PRIVATE_DIR_MODE: u32 = 0o700;
/// Mode of the agent's own files.
pub const PRIVATE_FILE_MODE: u32 = 0o600;

/// The format of the directory. Version 1 has no such file; version 2 adds this file,
/// `machine.json`, and fields of `assignments.json`, all of which version 1 ignores.
const FORMAT: u32 = 2;
const FORMAT_FILE: &str = "format";

/// File with the masters' URLs, one per line.
const MASTERS_FILE: &str = "masters";

/// The masters as they named themselves last: after years they may be others than the agent was
/// told at its first start. None when nothing is known.
#[must_use]
pub fn known_masters(data_dir: &Path) -> Vec<String> {
    let text = fs::read_to_string(data_dir.join(MASTERS_FILE)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Saves the URLs that [`known_masters`] reads.
///
/// # Errors
/// When the disk refuses.
pub fn save_masters(data_dir: &Path, urls: &[String]) -> io::Result<()> {
    let text = urls.join("\n") + "\n";
    replace_file(&data_dir.join(MASTERS_FILE), text.as_bytes(), PRIVATE_FILE_MODE)
}

/// Content of identity.json.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Name of the node.
    pub node_name: String,
}

/// A data directory that is ours as long as this lives.
pub struct DataDir {
    path: PathBuf,
    lock: Flock<File>,
}

impl DataDir {
    /// Makes the directory if need be, and takes it.
    ///
    /// # Errors
    /// When it cannot be made, another process has it, or its format is newer than this build's.
    pub fn open(path: &Path) -> Result<Self, AgentError> {
        let refuse = |message: String| AgentError::DataDir { path: path.to_owned(), message };
        let format = read_format(path).map_err(refuse)?;
        fs::create_dir_all(path).map_err(|e| refuse(format!("failed to create it: {e}")))?;
        // Docker takes absolute paths only.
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

    /// Device and inode of the lock. Within one boot, only one process at a time can present them.
    ///
    /// # Errors
    /// When the file system does not answer.
    pub fn lock_id(&self) -> io::Result<String> {
        let lock = self.lock.metadata()?;
        Ok(format!("{}:{}", lock.dev(), lock.ino()))
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Id of the cluster that the directory belongs to, once it is known.
    ///
    /// # Errors
    /// When it belongs to another node, or to another cluster than `cluster`.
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

    /// The number of this start: `now`, or one more than the last start had. A clock that has
    /// been turned back in between must not make this agent the older one of two, which masters
    /// send away.
    ///
    /// # Errors
    /// When the disk refuses.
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

    /// Writes down whose it is.
    ///
    /// # Errors
    /// When the disk refuses.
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

/// The format of a data directory, if this build can open it. Writes nothing.
fn read_format(path: &Path) -> Result<u32, String> {
    let text = match fs::read_to_string(path.join(FORMAT_FILE)) {
        Ok(text) => text,
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(1);
        }
        Err(e) => return Err(format!("failed to read {FORMAT_FILE:?}: {e}")),
    };
    match text.trim().parse() {
        Ok(format) if format <= FORMAT => Ok(format),
        Ok(format) => Err(format!(
            "its format is version {format}, and this agent reads versions 1 to {FORMAT}; run the \
             newer quorate that wrote it"
        )),
        Err(e) => Err(format!("{FORMAT_FILE:?} does not hold a version number: {e}")),
    }
}

#[cfg(test)]
#[path = "data_dir_test.rs"]
mod tests;
