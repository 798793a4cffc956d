//! Volume backups and restores, which the agent runs with `restic` when the leader asks.
//!
//! restic runs on the host, because a user who can exec into a pod could read the credentials
//! there. They arrive with each task and are kept only in memory, for as long as it runs.

mod backup;
mod hooks;
mod restic;
mod restore;
mod volume;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use quorate_objects::volume_backup::task::{Action, Outcome, Task};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::hooks::Hooks;
use self::restic::Restic;
use self::volume::Volume;
use crate::pods::context::Context;

/// This limit and the next count backups and restores separately, so no backup delays a restore.
const MAX_RUNNING: usize = 2;
/// Limit on running and waiting tasks together.
const MAX_UNFINISHED: usize = 32;
/// An outcome waits this long for a leader to fetch it.
const OUTCOME_LIFETIME: Duration = Duration::from_secs(3600);

/// Why a task failed.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("restic is not installed; install the package restic")]
    NotInstalled,
    #[error("restic {command} failed: {message}")]
    Restic { command: &'static str, code: Option<i32>, message: String },
    #[error("{0} timed out")]
    Timeout(String),
    #[error("the pod that mounts the volume was stopped")]
    PodStopped,
    #[error("{0}")]
    Other(String),
}

struct Entry {
    pod_uid: String,
    is_restore: bool,
    /// Shared by the tasks of one pod, so that their hooks do not interleave.
    turn: Arc<tokio::sync::Mutex<()>>,
    finished: Option<(Instant, Outcome)>,
}

/// The tasks of this node.
pub struct VolumeBackups {
    context: Arc<Context>,
    cluster: String,
    data_dir: PathBuf,
    tasks: Mutex<BTreeMap<(String, u32), Entry>>,
    backup_permits: Semaphore,
    restore_permits: Semaphore,
    recovered: OnceCell<()>,
    cancel: CancellationToken,
}

impl VolumeBackups {
    /// Runs the hooks that the previous agent left undone. `None` if the node has no data directory.
    pub fn start(
        context: &Arc<Context>,
        cluster: &str,
        cancel: &CancellationToken,
    ) -> Option<Arc<Self>> {
        let backups = Arc::new(Self {
            context: Arc::clone(context),
            cluster: cluster.to_owned(),
            data_dir: std::path::absolute(context.data_dir.as_ref()?).ok()?,
            tasks: Mutex::default(),
            backup_permits: Semaphore::new(MAX_RUNNING),
            restore_permits: Semaphore::new(MAX_RUNNING),
            recovered: OnceCell::new(),
            cancel: cancel.clone(),
        });
        let this = Arc::clone(&backups);
        // Task "backup hook recovery": ends by itself, and logs its failures.
        tokio::spawn(cancel.clone().run_until_cancelled_owned(async move { this.recover().await }));
        Some(backups)
    }

    async fn recover(&self) {
        let recover = || hooks::recover(&*self.context.runtime, &self.data_dir);
        self.recovered.get_or_init(recover).await;
    }

    /// Starts the task unless it is known. Returns its outcome once it has finished.
    pub fn poll(self: &Arc<Self>, task: Task) -> Option<Outcome> {
        let mut tasks = self.tasks.lock();
        let key = (task.claim_uid.clone(), task.id);
        if let Some(entry) = tasks.get(&key) {
            return entry.finished.as_ref().map(|(_, outcome)| outcome.clone());
        }
        tasks.retain(|_, entry| {
            entry.finished.as_ref().is_none_or(|(at, _)| at.elapsed() < OUTCOME_LIFETIME)
        });
        let is_restore = matches!(task.action, Action::Restore { .. });
        let alike = tasks.values().filter(|entry| entry.is_restore == is_restore);
        if alike.filter(|entry| entry.finished.is_none()).count() >= MAX_UNFINISHED {
            return Some(failure("too many backups and restores are waiting"));
        }
        let same_pod = tasks.values().find(|entry| entry.pod_uid == task.pod_uid);
        let turn = same_pod.map(|entry| Arc::clone(&entry.turn)).unwrap_or_default();
        let pod_uid = task.pod_uid.clone();
        tasks.insert(
            key.clone(),
            Entry { pod_uid, is_restore, turn: Arc::clone(&turn), finished: None },
        );
        let this = Arc::clone(self);
        let work = async move {
            let _turn = turn.lock().await;
            let permits = if is_restore { &this.restore_permits } else { &this.backup_permits };
            let _permit = permits.acquire().await;
            let outcome = AssertUnwindSafe(Box::pin(this.run(task))).catch_unwind().await;
            let outcome = outcome.unwrap_or_else(|_| failure("the task panicked"));
            if let Some(entry) = this.tasks.lock().get_mut(&key) {
                entry.finished = Some((Instant::now(), outcome));
            }
        };
        // Task "volume backup": its failure is its outcome. If the agent stops first, the leader
        // gives the task to the next one.
        tokio::spawn(self.cancel.clone().run_until_cancelled_owned(work));
        None
    }

    async fn run(&self, task: Task) -> Outcome {
        self.recover().await;
        let mut outcome = Outcome::default();
        let repository = &task.repository.name;
        match self.execute(&task, &mut outcome).await {
            Ok(()) => info!(repository, "finished volume backup task"),
            Err(error) => {
                warn!(repository, %error, "failed to run volume backup task");
                outcome.error = Some(error.to_string());
            }
        }
        outcome
    }

    async fn execute(&self, task: &Task, outcome: &mut Outcome) -> Result<(), BackupError> {
        let restic = Restic { repository: &task.repository, data_dir: &self.data_dir };
        outcome.off_cluster = restic.check_destination().await?;
        let volume = Volume::open(&self.context, &self.data_dir, task).await?;
        match &task.action {
            Action::Backup { time, keep, verify } => {
                let runtime = &*self.context.runtime;
                let hooks = Hooks::of(runtime, &self.data_dir, volume.pod()).await?;
                let plan = backup::Plan {
                    job: task.id,
                    owner: format!("{} {} {}", self.cluster, task.claim_uid, volume.name()),
                    time: time.0,
                    keep: *keep,
                    verify: *verify,
                };
                Box::pin(backup::run(&restic, volume, &hooks, &plan, outcome)).await
            }
            Action::Restore { backup } => {
                Box::pin(restore::run(&restic, &volume, backup.as_deref(), outcome)).await
            }
        }
    }
}

fn failure(message: &str) -> Outcome {
    Outcome { error: Some(message.to_owned()), ..Outcome::default() }
}

/// Runs file system calls, which hang if a network file system does. `what` completes "failed to".
async fn blocking<T: Send + 'static>(
    what: &str,
    timeout: Duration,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, BackupError> {
    let reason = match tokio::time::timeout(timeout, quorate_host::spawn_blocking(work)).await {
        Ok(Ok(Ok(value))) => return Ok(value),
        Ok(Ok(Err(error))) => error.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".to_owned(),
    };
    Err(BackupError::Other(format!("failed to {what}: {reason}")))
}
