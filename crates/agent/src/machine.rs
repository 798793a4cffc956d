//! Machine identity, which lets the control plane distinguish two machines that register under the
//! same node name.

use std::path::PathBuf;
use std::{fs, io};

use parking_lot::Mutex;
use quorate_fs_util::replace_file;
use quorate_node_fs::PRIVATE_FILE_MODE;
use quorate_proto::v1;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::data_dir::DataDir;
use crate::error::AgentError;

const FILE: &str = "machine.json";

/// Content of [`FILE`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    /// See `AgentIdentity.id`.
    id: String,
    /// The value of `MachineId::instance` when a leader last sent assignments.
    admitted: String,
    /// See `AgentIdentity.duplicate`.
    duplicate: bool,
}

/// The machine identity that this process's nodes present to the masters.
pub struct MachineId {
    file: Option<PathBuf>,
    /// See `AgentIdentity.directory`.
    directory: String,
    /// Boot id plus `directory`. Stable across agent restarts, but changes after a reboot or in a
    /// copy of the data directory.
    instance: String,
    stored: Mutex<Stored>,
}

impl MachineId {
    /// Reads the identity of a data directory, or creates one.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn open(data_dir: &DataDir, boot: &str) -> Result<Self, AgentError> {
        let file = data_dir.path().join(FILE);
        let open = || -> io::Result<(Stored, String)> {
            let stored = match fs::read(&file) {
                Ok(text) => serde_json::from_slice(&text)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let new = Stored { id: random_id(), ..Stored::default() };
                    replace_file(&file, &serde_json::to_vec(&new)?, PRIVATE_FILE_MODE)?;
                    new
                }
                Err(error) => return Err(error),
            };
            Ok((stored, data_dir.lock_id()?))
        };
        let (stored, directory) = open().map_err(|error| AgentError::DataDir {
            path: data_dir.path().to_owned(),
            message: format!("failed to open {FILE}: {error}; if it is corrupt, remove it"),
        })?;
        let instance = format!("{boot}/{directory}");
        Ok(Self { file: Some(file), directory, instance, stored: Mutex::new(stored) })
    }

    /// The identity of a process without a data directory.
    #[must_use]
    pub fn ephemeral() -> Self {
        let directory = random_id();
        Self { file: None, instance: directory.clone(), directory, stored: Mutex::default() }
    }

    /// The identity to send to the masters.
    #[must_use]
    pub fn identity(&self) -> v1::AgentIdentity {
        let Stored { id, duplicate, .. } = self.stored.lock().clone();
        v1::AgentIdentity { id, directory: self.directory.clone(), duplicate }
    }

    /// Whether a leader has admitted this data directory (not a copy of it) since the machine
    /// booted.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.stored.lock().admitted == self.instance
    }

    /// Records that a leader has sent assignments. Writes to disk once per boot.
    pub fn record_admitted(&self) {
        self.record(self.instance.clone(), false);
    }

    /// Records that a master refused this machine because another machine has its node name.
    pub fn record_duplicate(&self) {
        self.record(String::new(), true);
    }

    fn record(&self, admitted: String, duplicate: bool) {
        let mut stored = self.stored.lock();
        let new = Stored { id: stored.id.clone(), admitted, duplicate };
        if *stored == new {
            return;
        }
        *stored = new;
        let Some(file) = &self.file else { return };
        let text = serde_json::to_vec(&*stored).unwrap_or_default();
        if let Err(error) = replace_file(file, &text, PRIVATE_FILE_MODE) {
            // Not fatal: the next start waits for admission again.
            warn!(%error, file = %file.display(), "failed to save the node's admission state");
        }
    }
}

fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

#[cfg(test)]
#[path = "machine_test.rs"]
mod tests;
