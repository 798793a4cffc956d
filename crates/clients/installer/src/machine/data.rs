//! The data directories of this machine's master and agent, as far as the CLI reads and marks them.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::write_atomically;
use serde::Deserialize;

use super::{Machine, SETTINGS_FILE, Unit};
use crate::files::{cannot, create_dir, remove_file};
use crate::local::process;

/// Says whose a data directory is.
pub const IDENTITY: &str = "identity.json";
/// Locked by a master or an agent as long as it runs.
pub const LOCK: &str = "lock";
/// An empty file in a master's data directory that lets it found its cluster, once. It lies on the
/// disk that is to hold the data, so it is gone whenever the data is.
pub const FOUNDING_PERMIT: &str = "found-cluster";
/// An empty file that tells a master that its state came from a cluster with another CA.
pub const RESTORED_MARKER: &str = "restored-from-snapshot";
/// An empty file that tells a rebuilt master to request the restore of its volumes.
pub const RESTORE_VOLUMES_MARKER: &str = "restore-volumes";
/// An empty file that tells a rebuilt master to make its volume backups read-only.
pub const REHEARSAL_MARKER: &str = "rehearsal";
/// An empty file that a master writes when it learns that it was removed from its cluster.
pub const REMOVED_MARKER: &str = "removed";
/// An empty file that tells a master to publish the URLs that it is started with.
pub const ADDRESS_CHANGED: &str = "address-changed";

/// The content of [`IDENTITY`]. An agent's has only the cluster's ID in common with a master's.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub cluster_id: String,
    /// The master's name.
    pub name: String,
    pub member_id: u64,
    /// The cluster version of the master's data.
    pub version: u32,
    /// Set once the master has applied some of its cluster's state.
    pub incarnation: Option<u64>,
}

impl Machine {
    #[must_use]
    pub fn data_dir(&self, unit: Unit) -> PathBuf {
        self.data.join(unit.daemon())
    }

    /// Whose a unit's data directory is; `None` if it has not been used.
    pub fn identity(&self, unit: Unit) -> Result<Option<Identity>> {
        let path = self.data_dir(unit).join(IDENTITY);
        let read = fs::read(&path)
            .and_then(|text| serde_json::from_slice::<Identity>(&text).map_err(io::Error::other));
        match read {
            Ok(identity) => Ok(Some(identity)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::local(format!(
                "cannot read {}: {error}; if it is damaged and a restart does not repair it, move its \
                 directory away and run `quorate join`",
                path.display()
            ))),
        }
    }

    /// The error for a master's data directory that this command must not use or empty.
    #[must_use]
    pub fn foreign_data(&self) -> CliError {
        CliError::local(format!(
            "{} holds the data of another cluster's master: move it away, or remove it",
            self.data_dir(Unit::Master).display()
        ))
    }

    /// Puts an empty file into the master's data directory.
    pub fn mark_master_data(&self, marker: &str) -> Result<()> {
        let dir = self.data_dir(Unit::Master);
        create_dir(&dir)?;
        write_atomically(&dir.join(marker), b"", 0o600)
    }

    /// Whether an earlier `init` has prepared the master's data directory for a cluster that never
    /// came to exist.
    pub fn has_unfinished_init(&self) -> Result<bool> {
        let dir = self.data_dir(Unit::Master);
        let marked = [FOUNDING_PERMIT, RESTORED_MARKER].iter().any(|file| dir.join(file).exists());
        Ok(marked && self.identity(Unit::Master)?.is_none_or(|found| found.incarnation.is_none()))
    }

    /// Removes the settings and data of an [unfinished](Self::has_unfinished_init) `init`, whose
    /// processes must be stopped. The CA and the encryption key stay: they may be the operator's.
    pub fn undo_unfinished_init(&self, context: &Context) -> Result<()> {
        let settings = self.config.join(SETTINGS_FILE);
        if settings.exists() {
            // Its agent may have started, but a cluster that never existed gave it no pod.
            empty_data_dir(context, &self.data_dir(Unit::Agent))?;
            remove_file(&settings)?;
        }
        for file in ["master.crt", "master.key"] {
            remove_file(&self.pki().join(file))?;
        }
        empty_data_dir(context, &self.data_dir(Unit::Master))
    }

    /// Whether a process uses a unit's data directory.
    #[must_use]
    pub fn is_running(&self, unit: Unit) -> bool {
        let lock = File::open(self.data_dir(unit).join(LOCK));
        lock.is_ok_and(|lock| matches!(lock.try_lock(), Err(TryLockError::WouldBlock)))
    }

    /// Stops these units, if systemd runs them.
    ///
    /// # Errors
    /// Names the processes that still run, which the operator must stop.
    pub fn ensure_stopped(&self, units: &[Unit]) -> Result<()> {
        let mut running = Vec::new();
        for &unit in units {
            self.stop(unit)?;
            if self.is_running(unit) {
                let pid = process::find(0, &self.data_dir(unit));
                let pid = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
                running.push(format!("`quorate {}`{pid}", unit.daemon()));
            }
        }
        if running.is_empty() {
            return Ok(());
        }
        Err(CliError::local(format!(
            "stop {} on this machine first, then run this command again",
            running.join(" and ")
        )))
    }
}

/// Empties a data directory, if it exists. The directory itself stays, as it may be a mount point.
/// [`IDENTITY`] goes last, so that this can be repeated.
pub fn empty_data_dir(context: &Context, dir: &Path) -> Result<()> {
    let empty = || -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_name() != IDENTITY {
                (context.hooks.remove_tree)(&entry.path())?;
            }
        }
        Ok(())
    };
    if dir.exists() {
        empty().map_err(cannot("empty", dir))?;
    }
    remove_file(&dir.join(IDENTITY))
}
