//! Volume backups and restores, which the agent runs with `restic` when the leader asks.
//!
//! restic runs on the host, because a user who can exec into a pod could read the credentials
//! there. They arrive with each task and are kept only in memory, for as long as it runs.

mod backup;
mod hooks;
mod pause;
mod restore;
mod volume;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use quorate_objects::storage;
use quorate_objects::volume_backup::Leftover;
use quorate_objects::volume_backup::task::{Action, Outcome, Task};
use quorate_resources::reservation::NoSpace;
use quorate_resources::storage::tree_usage;
use quorate_restic::{Plan, Restic, ResticError, SHORT};
use quorate_runtime::RuntimeError;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::volume::Volume;
use crate::pods::context::Context;

/// This limit and the next apply to each [`Lane`].
const MAX_RUNNING: usize = 2;
/// Limit on running and waiting tasks together.
const MAX_UNFINISHED: usize = 32;
/// An outcome waits this long for a leader to fetch it.
const OUTCOME_LIFETIME: Duration = Duration::from_secs(3600);
/// A task is stopped if a connected leader has not asked for it at this many checks in a row.
const MAX_UNPOLLED: u32 = 30;
const POLL_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// In the data directory: the caches of running backups.
const CACHE_DIR: &str = "restic-cache";

/// Why a task failed.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error(transparent)]
    Pause(#[from] pause::PauseError),
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("this node has no PV with the Docker volume {0}")]
    UnknownVolume(String),
    #[error("the task was stopped, because the leader no longer asked for it")]
    Abandoned,
    #[error("{0} timed out")]
    Timeout(String),
    #[error("the pod that mounts the volume was stopped")]
    PodStopped,
    #[error("{0}")]
    Other(String),
}

/// Tasks wait only for others of their lane.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    Backup,
    Restore,
    WithoutPod,
}

struct Entry {
    /// The UID of its pod, or else the name of its repository.
    subject: String,
    lane: Lane,
    unpolled: u32,
    /// Shared by the tasks of one subject, so that their hooks do not interleave.
    turn: Arc<tokio::sync::Mutex<()>>,
    finished: Option<(Instant, Outcome)>,
}

/// The tasks of this node.
pub struct VolumeBackups {
    context: Arc<Context>,
    cluster: String,
    data_dir: PathBuf,
    tasks: Mutex<BTreeMap<(String, u32), Entry>>,
    /// By lane.
    permits: [Semaphore; 3],
    /// Two volumes may have a writer in common, so pauses do not overlap.
    pause_turn: tokio::sync::Mutex<()>,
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
            permits: std::array::from_fn(|_| Semaphore::new(MAX_RUNNING)),
            pause_turn: tokio::sync::Mutex::default(),
            recovered: OnceCell::new(),
            cancel: cancel.clone(),
        });
        pause::recover(&backups.data_dir);
        let this = Arc::clone(&backups);
        // Task "backup hook recovery": ends by itself, and logs its failures.
        tokio::spawn(cancel.clone().run_until_cancelled_owned(async move { this.recover().await }));
        Some(backups)
    }

    async fn recover(&self) {
        let recover = || async {
            if let Some(memory) = quorate_node_fs::memory_dir(&self.data_dir) {
                hooks::recover(&*self.context.runtime, &memory).await;
            }
            // Release 0.3 recorded them here.
            hooks::recover(&*self.context.runtime, &self.data_dir).await;
            let cache = self.data_dir.join(CACHE_DIR);
            // Usually there is none.
            let _ = blocking("remove caches", SHORT, move || std::fs::remove_dir_all(cache)).await;
        };
        self.recovered.get_or_init(recover).await;
    }

    /// Starts the task unless it is known. Returns its outcome once it has finished.
    pub fn poll(self: &Arc<Self>, task: Task) -> Option<Outcome> {
        let mut tasks = self.tasks.lock();
        let key = (task.claim_uid.clone(), task.id);
        if let Some(entry) = tasks.get_mut(&key) {
            entry.unpolled = 0;
            return entry.finished.as_ref().map(|(_, outcome)| outcome.clone());
        }
        tasks.retain(|_, entry| {
            entry.finished.as_ref().is_none_or(|(at, _)| at.elapsed() < OUTCOME_LIFETIME)
        });
        let (lane, subject) = match task.action {
            Action::Backup { .. } => (Lane::Backup, task.pod_uid.clone()),
            Action::Restore { .. } => (Lane::Restore, task.pod_uid.clone()),
            _ => (Lane::WithoutPod, task.repository.name.clone()),
        };
        let alike = tasks.values().filter(|entry| entry.lane == lane);
        if alike.filter(|entry| entry.finished.is_none()).count() >= MAX_UNFINISHED {
            return Some(failure("too many backups and restores are waiting"));
        }
        let related = tasks.values().find(|entry| entry.subject == subject);
        let turn = related.map(|entry| Arc::clone(&entry.turn)).unwrap_or_default();
        let entry = Entry { subject, lane, unpolled: 0, turn: Arc::clone(&turn), finished: None };
        tasks.insert(key.clone(), entry);
        let this = Arc::clone(self);
        let work = async move {
            let abandoned = CancellationToken::new();
            let mut run = Box::pin(async {
                let _turn = turn.lock().await;
                let _permit = this.permits[lane as usize].acquire().await;
                AssertUnwindSafe(Box::pin(this.run(&task, &abandoned))).catch_unwind().await
            });
            let outcome = tokio::select! {
                outcome = &mut run => outcome,
                () = this.until_abandoned(&key) => {
                    abandoned.cancel();
                    match lane {
                        // It must still run its post hooks.
                        Lane::Backup => run.await,
                        _ => Ok(failure(&BackupError::Abandoned.to_string())),
                    }
                }
            };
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

    async fn until_abandoned(&self, key: &(String, u32)) {
        loop {
            tokio::time::sleep(POLL_CHECK_INTERVAL).await;
            let mut tasks = self.tasks.lock();
            let Some(entry) = tasks.get_mut(key) else { return };
            entry.unpolled =
                if self.context.shutdown.has_leader() { entry.unpolled + 1 } else { 0 };
            if entry.unpolled > MAX_UNPOLLED {
                return;
            }
        }
    }

    async fn run(&self, task: &Task, abandoned: &CancellationToken) -> Outcome {
        self.recover().await;
        let mut outcome = Outcome::default();
        let repository = &task.repository.name;
        match self.execute(task, abandoned, &mut outcome).await {
            Ok(()) => info!(repository, "finished volume backup task"),
            Err(error) => {
                warn!(repository, %error, "failed to run volume backup task");
                outcome.error = Some(error.to_string());
            }
        }
        outcome
    }

    async fn execute(
        &self,
        task: &Task,
        abandoned: &CancellationToken,
        outcome: &mut Outcome,
    ) -> Result<(), BackupError> {
        if abandoned.is_cancelled() {
            return Err(BackupError::Abandoned);
        }
        let restic = Restic::new(&task.repository);
        if !matches!(task.action, Action::Measure { .. }) {
            outcome.off_cluster = restic.check_destination().await?;
        }
        match &task.action {
            Action::Backup { time, keep, verify, lineage } => {
                let volume = Volume::open(&self.context, &self.data_dir, task, abandoned).await?;
                let plan = Plan {
                    job: task.id,
                    owner: format!("{} {} {}", self.cluster, task.claim_uid, volume.name),
                    time: time.0,
                    keep: *keep,
                    verify: *verify,
                    lineage: lineage.clone(),
                };
                Box::pin(self.back_up(restic, volume, &plan, outcome)).await
            }
            Action::Restore { backup, last_known } => {
                let volume = Volume::open(&self.context, &self.data_dir, task, abandoned).await?;
                let (wanted, known) = (backup.as_deref(), last_known.as_deref());
                let restoring = Box::pin(restore::run(restic, &volume, wanted, known, outcome));
                volume.while_mounted(restoring).await
            }
            Action::Check { sizes } => Ok(Box::pin(restic.check(*sizes, outcome)).await?),
            Action::Prune { series } => Ok(Box::pin(restic.prune(series, outcome)).await?),
            Action::Measure { volume } => self.measure(volume, outcome).await,
        }
    }

    async fn measure(&self, name: &str, outcome: &mut Outcome) -> Result<(), BackupError> {
        let path = self.context.runtime.find_volume(name).await?;
        let volumes = self.context.objects.read().volumes();
        let is_own =
            volumes.iter().any(|one| storage::docker_volume(one).is_some_and(|it| it.name == name));
        let path =
            path.filter(|_| is_own).ok_or_else(|| BackupError::UnknownVolume(name.into()))?;
        let usage = blocking("measure the volume", SHORT, move || Ok(tree_usage(&path))).await?;
        let bytes = (usage.inodes > 0).then_some(usage.bytes);
        outcome.sizes = vec![Leftover { name: name.to_owned(), bytes, ..Leftover::default() }];
        outcome.succeeded = true;
        Ok(())
    }
}

fn failure(message: &str) -> Outcome {
    Outcome { error: Some(message.to_owned()), ..Outcome::default() }
}

async fn blocking<T: Send + 'static>(
    what: &str,
    timeout: Duration,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, BackupError> {
    Ok(quorate_restic::blocking(what, timeout, work).await?)
}
