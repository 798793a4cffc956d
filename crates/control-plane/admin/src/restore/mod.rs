//! Restore in place: rolls a running cluster back to a snapshot, in one revision.
//!
//! The leader reads the snapshot (`snapshot`), takes a backup and stops its controllers. It drafts
//! the state to restore (`selection`, `draft` and its rules), decides what each key becomes (`scope`,
//! `merge`, `pods`), orders the changes (`plan`), and stages and commits them (`commit`).

mod commit;
mod dependencies;
mod draft;
mod identities;
mod images;
mod merge;
mod owners;
mod partial;
mod pins;
mod plan;
mod pods;
mod protected;
mod rebuild;
mod scope;
mod selection;
mod services;
mod snapshot;
#[cfg(test)]
mod testing;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_encryption::Keys;
use quorate_proto::v1::RestoreResponse;
use quorate_store::{SharedStore, Term};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::commit::Restore;
pub use self::rebuild::finish_rebuild;
pub use self::selection::Selection;
pub use self::snapshot::{SnapshotContents, inspect};
use crate::backup::Backups;
use crate::{AdminError, Result};

/// How long a restore waits for another one, or for the cleanup, to finish.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the controllers may take to stop.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a failed cleanup is retried.
const CLEANUP_RETRY: Duration = Duration::from_secs(5);
/// How often the leader looks for staged data that a failed restore has left.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);

/// Stops this master's controllers and scheduler. They resume when the result is dropped.
pub type PauseControllers = Arc<dyn Fn() -> BoxFuture<'static, Box<dyn Send>> + Send + Sync>;

/// The bytes of a snapshot file, in order.
pub type Upload = BoxStream<'static, Result<Bytes>>;

/// Restores snapshots into the running cluster.
pub struct Restorer {
    store: SharedStore,
    keys: Keys,
    backups: Arc<Backups>,
    pause: PauseControllers,
    /// Held by a restore and by the cleanup.
    busy: Mutex<()>,
}

impl Restorer {
    /// Creates a restorer that opens snapshots with the master's `keys`.
    #[must_use]
    pub fn new(
        store: SharedStore,
        keys: Keys,
        backups: Arc<Backups>,
        pause: PauseControllers,
    ) -> Self {
        Self { store, keys, backups, pause, busy: Mutex::new(()) }
    }

    /// Restores the `selection` from the uploaded snapshot, or with `dry_run` reports what that would
    /// change. Once the upload is complete, the restore runs to its end even if the caller leaves.
    ///
    /// # Errors
    /// When this master is not the leader, the file is invalid, a key is missing, or the backup or
    /// the store fails. Nothing has changed unless the message says that the outcome is unknown.
    pub async fn restore(
        self: Arc<Self>,
        upload: Upload,
        selection: Selection,
        dry_run: bool,
    ) -> Result<RestoreResponse> {
        // Task "restore": its result goes to the caller and to the log.
        let task = tokio::spawn(async move {
            let result = Box::pin(self.execute(upload, selection, dry_run)).await;
            if let Err(error) = &result {
                tracing::warn!(%error, dry_run, "failed to restore a snapshot");
            }
            result
        });
        task.await.map_err(task_failed)?
    }

    async fn execute(
        &self,
        upload: Upload,
        selection: Selection,
        dry_run: bool,
    ) -> Result<RestoreResponse> {
        self.term()?;
        let Ok(_busy) = timeout(BUSY_TIMEOUT, self.busy.lock()).await else {
            let text = "another restore is in progress; wait for it to finish";
            return Err(AdminError::Precondition(text.into()));
        };
        let snapshot = Arc::new(snapshot::receive(upload, &self.keys).await?);
        let (store, keys, term) = (Arc::clone(&self.store), self.keys.clone(), self.term()?);
        let restore = Restore { store, keys, term, snapshot, selection };
        let preview = restore.preview().await?;
        if dry_run {
            return Ok(preview);
        }
        let backup = Box::pin(self.backups.create("pre-restore")).await.map_err(|error| {
            AdminError::Precondition(format!(
                "nothing was restored, because the safety backup failed: {error}"
            ))
        })?;
        let Ok(_paused) = timeout(PAUSE_TIMEOUT, (self.pause)()).await else {
            let text = "nothing was restored, because the controllers did not stop; try again";
            return Err(AdminError::Precondition(text.into()));
        };
        let mut response = Box::pin(restore.commit()).await?;
        response.safety_backup = backup.display().to_string();
        tracing::info!(
            snapshot_revision = response.snapshot_revision,
            revision = response.revision,
            partial = restore.selection != Selection::Cluster,
            other_cluster = response.other_cluster,
            safety_backup = %backup.display(),
            "restored a snapshot"
        );
        Ok(response)
    }

    fn term(&self) -> Result<Term> {
        let ready = self.store.leadership().borrow().ready;
        ready.ok_or_else(|| {
            let text = "nothing was restored, because this master is not the leader; try again";
            AdminError::Precondition(text.into())
        })
    }

    /// While this master leads, deletes the staged data of interrupted restores. Runs until `cancel`.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut leadership = self.store.leadership();
        loop {
            let ready = leadership.borrow_and_update().ready;
            let clean_up = async {
                let Some(term) = ready else { return sleep(CLEANUP_INTERVAL).await };
                let busy = self.busy.lock().await;
                let result = commit::discard_staged(&*self.store, term).await;
                drop(busy);
                if let Err(error) = result {
                    tracing::warn!(%error, "failed to delete an interrupted restore's data");
                    return sleep(CLEANUP_RETRY).await;
                }
                sleep(CLEANUP_INTERVAL).await;
            };
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = leadership.changed() => if changed.is_err() { return },
                () = clean_up => {}
            }
        }
    }
}

fn task_failed(error: tokio::task::JoinError) -> AdminError {
    AdminError::Failed(format!("the restore task failed: {error}"))
}

#[cfg(test)]
#[path = "restore_test.rs"]
mod tests;
