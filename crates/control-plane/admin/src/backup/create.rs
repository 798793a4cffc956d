//! Backup creation: writes a snapshot, restores it into a scratch store, compares that store's hash
//! with the live one's, and only then gives the file its final name.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_store::{HashKv, Snapshot, StoreError};
use tokio::sync::OwnedMutexGuard;

use super::directory::{Directory, remove_tree};
use super::name::{self, BackupName, Stored};
use super::{Backups, Verifier};
use crate::{AdminError, Result};

/// Limit of one backup, including the wait for one that is in progress.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(3_600);
/// A compaction between the snapshot and the live hash makes the two incomparable.
const ATTEMPTS: usize = 3;

impl Backups {
    /// Makes a local backup, and records the result for status and metrics.
    pub(super) async fn back_up(&self, reason: &str) -> Result<Stored> {
        let made = tokio::time::timeout(BACKUP_TIMEOUT, Box::pin(self.make(reason))).await;
        let late = |_| Err(format!("timed out after {BACKUP_TIMEOUT:?}; check the disk"));
        match made.unwrap_or_else(late) {
            Ok(stored) => {
                let path = self.directory.path_of(&stored.name);
                tracing::info!(path = %path.display(), bytes = stored.bytes, "backup verified");
                self.created.notify_one();
                Ok(stored)
            }
            Err(error) => {
                tracing::warn!(%error, "failed to make a backup");
                self.local.lock().fail(&error);
                Err(AdminError::Failed(format!("failed to make a backup: {error}")))
            }
        }
    }

    async fn make(&self, reason: &str) -> Result<Stored, String> {
        let lock = Arc::new(Arc::clone(&self.creating).lock_owned().await);
        // Copies of a stale state must not pass for recent backups, nor displace older ones.
        self.store.read_revision().await.map_err(|error| {
            format!("{error}; without a quorum, use `quorate snapshot save --stale`")
        })?;
        // Also beforehand, so that a lower --backup-keep frees space for this backup.
        self.prune()?;
        for _ in 0..ATTEMPTS {
            let Some((snapshot, live)) = self.snapshot().await.map_err(|e| e.to_string())? else {
                continue;
            };
            let name = BackupName {
                revision: snapshot.revision,
                time: name::now(),
                cluster: self.cluster_tag(),
                master: self.master.clone(),
                reason: name::field(reason),
            };
            let job = Job {
                directory: self.directory.clone(),
                verifier: Arc::clone(&self.options.verifier),
                workspace: self.directory.workspace()?,
                _lock: Arc::clone(&lock),
            };
            let done = quorate_host::spawn_blocking(move || job.run(snapshot, live, name)).await;
            if let Some(stored) = done.map_err(|error| error.to_string())?? {
                self.local.lock().succeed(&stored.name);
                self.prune()?;
                return Ok(stored);
            }
        }
        Err("the store was compacted during every attempt; try again".to_owned())
    }

    /// A snapshot, and the live store's hash at its revision. `None`: already compacted.
    async fn snapshot(&self) -> Result<Option<(Snapshot, HashKv)>, StoreError> {
        let snapshot = self.store.snapshot().await?;
        // A revision is written just before it becomes readable. The sender lives in the store.
        let (revision, mut applied) = (snapshot.revision, self.store.applied());
        drop(applied.wait_for(move |applied| *applied >= revision).await);
        match self.store.hash_kv(revision).await {
            Err(StoreError::Compacted(_)) => Ok(None),
            live => Ok(Some((snapshot, live?))),
        }
    }

    fn prune(&self) -> Result<(), String> {
        let Some(good) = self.local.lock().newest.clone() else { return Ok(()) };
        for name in name::expired(&self.local_backups()?, self.options.keep, &good) {
            self.directory.remove(&name);
        }
        Ok(())
    }
}

/// The blocking part of a backup. It outlives a cancelled caller, so it shares the lock.
struct Job {
    directory: Directory,
    verifier: Verifier,
    workspace: PathBuf,
    _lock: Arc<OwnedMutexGuard<()>>,
}

impl Job {
    /// `None`: the hashes cover different ranges of history.
    fn run(
        &self,
        snapshot: Snapshot,
        live: HashKv,
        name: BackupName,
    ) -> Result<Option<Stored>, String> {
        let file = self.workspace.join("unverified");
        let bytes = self.write(snapshot, &file)?;
        let restored = (self.verifier)(&file, &self.workspace.join("state"))
            .map_err(|error| format!("verification failed: {error}"))?;
        if restored.compact_revision != live.compact_revision {
            return Ok(None);
        }
        if restored != live {
            return Err(format!(
                "verification failed: the restored store has hash {:08x} at revision {}, but the \
                 live store has {:08x} at revision {}; check this machine's disk and memory",
                restored.hash, restored.revision, live.hash, live.revision
            ));
        }
        self.directory.publish(&file, &name)?;
        Ok(Some(Stored { name, bytes }))
    }

    fn write(&self, mut snapshot: Snapshot, path: &Path) -> Result<u64, String> {
        // The file and the scratch store. The estimate is of compressed data, so it is often low.
        self.directory.check_space(snapshot.bytes.saturating_mul(2))?;
        let unusable = |error| self.directory.unusable(&error);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let (mut file, mut bytes) = (file.map_err(unusable)?, 0);
        while let Some(chunk) = quorate_host::blocking_recv(&mut snapshot.chunks) {
            let chunk = chunk.map_err(|error| error.to_string())?;
            bytes += chunk.len() as u64;
            // The scratch store will be at most about as large as the file.
            self.directory.check_space(bytes + chunk.len() as u64)?;
            file.write_all(&chunk).map_err(unusable)?;
        }
        file.sync_all().map_err(unusable)?;
        Ok(bytes)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        remove_tree(&self.workspace);
    }
}
