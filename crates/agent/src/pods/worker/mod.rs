//! Pod worker: the task that reconciles one pod. It lists the containers, reports the status,
//! executes one step, and waits for a change. No other task modifies the pod's containers, so steps
//! never race.

mod end;
mod history;
mod observe;
mod resize;
mod suspend;
mod writers;

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use quorate_network::bridge::NetworkState;
use quorate_objects::pod::{is_deleting, is_terminal};
use quorate_runtime::{ContainerInfo, PodRef, Role, RuntimeError};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use self::history::History;
pub use self::resize::Allocations;
use self::resize::Resize;
pub use self::writers::Writers;
use super::context::{
    CONFIG_ERROR, CONTAINER_CREATING, Context, NETWORK_NOT_READY, NO_DEVICES, POLICY_NOT_ENFORCED,
    StepError,
};
use super::events::Recorder;
use super::plan::{Plan, Step, StepFailure, WorkerState, is_over, plan, sandbox_ip};
use super::probe::prober::Prober;
use super::steps::{FailedProbes, execute, node_values};
use super::volumes;
use super::volumes::{csi, service_account};
use crate::eviction::Eviction;
use crate::pods::shutdown::Phase;

/// Interval of the periodic resync, in case an event was lost.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// The same for a simulated runtime, whose process may have more than 100,000 pods.
const HOLLOW_RESYNC_INTERVAL: Duration = Duration::from_mins(10);
/// Delay before retrying after a runtime error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Attempts before a FailedMount Event; a PVC's volume is usually available by then.
const FAILED_MOUNT_THRESHOLD: u32 = 2;

/// How long to wait before the next sync; `None` means sync again at once.
type Synced = Result<Option<Duration>, RuntimeError>;

#[derive(Debug, Clone)]
pub enum Desired {
    /// The pod is assigned to this node. If it has a deletion timestamp, it must be stopped and
    /// reported as terminated.
    Assigned(Arc<Pod>),
    /// The pod is not assigned; its containers and files must be removed.
    Removed,
}

pub struct Worker {
    context: Arc<Context>,
    pod: PodRef,
    desired: watch::Receiver<Desired>,
    wake: Arc<Notify>,
    memory: WorkerState,
    history: History,
    resize: Resize,
    writers: Arc<Writers>,
    prober: Prober,
    events: Recorder,
    /// The last known Pod, kept for its grace period and status.
    object: Option<Arc<Pod>>,
    status: Option<PodStatus>,
    /// The eviction verdict at the start of this sync.
    verdict: Option<Eviction>,
    /// The errors of the last volume refresh, so that each is logged only once.
    stale: Vec<String>,
    upkeep: csi::Upkeep,
    /// Consecutive failures to unmount the pod's CSI volumes.
    unmount_failures: u32,
    /// When termination began. All containers share one grace period, counted from this time.
    ending: Option<Instant>,
    /// Whether the pod has finished and its cgroup and volumes have been freed.
    released: bool,
    gone: bool,
    first_seen: Instant,
}

impl Worker {
    #[must_use]
    pub fn new(
        context: Arc<Context>,
        pod: PodRef,
        desired: watch::Receiver<Desired>,
        wake: Arc<Notify>,
        allocations: Arc<Allocations>,
        writers: Arc<Writers>,
    ) -> Self {
        // Read now: after a reboot, the leader may remove a stored pod before its worker first runs.
        let object = match &*desired.borrow() {
            Desired::Assigned(stored) => Some(Arc::clone(stored)),
            Desired::Removed => None,
        };
        Self {
            memory: WorkerState::default(),
            history: History::default(),
            resize: Resize::new(allocations),
            writers,
            prober: Prober::new(wake.clone()),
            events: Recorder::new(&context, pod.clone()),
            context,
            pod,
            desired,
            wake,
            object,
            status: None,
            verdict: None,
            stale: Vec::new(),
            upkeep: csi::Upkeep::default(),
            unmount_failures: 0,
            ending: None,
            released: false,
            gone: false,
            first_seen: Instant::now(),
        }
    }

    /// Syncs the pod until it is unassigned and fully cleaned up. Dropping the future leaves the
    /// containers running.
    pub async fn run(mut self) {
        loop {
            let assigned = self.latest();
            let wait = match Box::pin(self.sync_pod(assigned.as_ref())).await {
                Ok(Some(wait)) => wait,
                Ok(None) if self.gone && assigned.is_none() => return,
                Ok(None) => continue,
                Err(error) => {
                    warn!(pod = %self.pod, %error, "failed to sync pod; retrying");
                    RETRY_DELAY
                }
            };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                // A missing dependency may have arrived, so retry the containers that were waiting
                // for one.
                () = self.wake.notified() => {
                    let missing = [CONFIG_ERROR, CONTAINER_CREATING, POLICY_NOT_ENFORCED];
                    self.memory.containers.retain(|_, f| !missing.contains(&f.reason));
                }
                changed = self.desired.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Lists the containers and executes one step.
    async fn sync_pod(&mut self, assigned: Option<&Arc<Pod>>) -> Synced {
        let present = self.context.runtime.list(Some(&self.pod.uid)).await?;
        self.context.policy.set_sandbox(&self.pod.uid, sandbox_ip(&present));
        self.observe_lease(assigned, &present);
        self.verdict = self.context.evictions.verdict(&self.pod.uid);
        let waited = self.memory.sandbox.as_ref().is_some_and(|f| f.reason == NETWORK_NOT_READY);
        if waited && *self.context.network.borrow() == NetworkState::Ready {
            self.memory.sandbox = None;
        }
        let now = quorate_objects::time::timestamp();
        let shutting_down = self.context.shutdown.phase() != Phase::Running;
        let its_turn = self.shutdown_deadline().is_some();
        let Some(pod) = assigned.filter(|pod| !is_deleting(pod)) else {
            // During a node shutdown, a deleted pod keeps serving like all others, until traffic
            // has drained from the node.
            if shutting_down && !its_turn && self.ending.is_none() {
                return Ok(Some(RESYNC_INTERVAL));
            }
            return self.end(assigned, &present, now).await;
        };
        if std::mem::take(&mut self.gone) {
            // The pod is assigned again after its containers and files were removed.
            (self.memory, self.history) = (WorkerState::default(), History::default());
            (self.status, self.ending, self.released) = (None, None, false);
        }
        let (pod, records) = self.observe(pod, &present, now).await;
        if let Some(wait) = self.decide_termination(&pod, &records, now) {
            return Ok(Some(wait));
        }
        if its_turn {
            return self.suspend(&pod, &records, now).await;
        }
        let over = is_over(&pod, &records, &self.memory);
        if !over {
            self.ending = None;
            self.resize.apply(&self.context, &pod, &records, &mut self.memory.kills).await;
        }
        self.history.save(&self.context, &self.pod, &self.memory).await;
        self.report_status(&pod, &records, now);
        let Plan { mut step, wake } = plan(&pod, &records, &self.memory, now);
        if matches!(step, Step::StartSandbox { .. })
            && let Some(reason) = writers::reason_to_await_leader(&self.context, &pod)
        {
            info!(pod = %self.pod, reason, "deferring pod start until the leader confirms the assignment");
            step = Step::Idle;
        }
        if shutting_down && matches!(step, Step::StartSandbox { .. }) {
            step = Step::Idle;
        }
        match step {
            Step::Idle => {
                if self.reclaim(&pod, &present, over).await? {
                    return Ok(None);
                }
                if over {
                    return Ok(Some(RESYNC_INTERVAL));
                }
                self.refresh_volumes(&pod).await;
                let retry = self.resize.retry_in();
                if wake.is_none() && retry.is_none() && !self.context.runtime.runs_processes() {
                    return Ok(Some(HOLLOW_RESYNC_INTERVAL));
                }
                Ok(Some(time_until(wake).min(retry.unwrap_or(RESYNC_INTERVAL))))
            }
            Step::Stop(ids) if over => self.stop_for_good(&records, ids).await,
            step => self.run_step(&pod, &records, &step).await,
        }
    }

    /// Executes a step for a pod that is not terminating.
    async fn run_step(&mut self, pod: &Arc<Pod>, records: &[ContainerInfo], step: &Step) -> Synced {
        self.assert_may_run(pod, records, step);
        debug!(pod = %self.pod, ?step, "running sync step");
        if let Step::Start { name, .. } = step {
            self.resize.mark_applied(pod, name);
        }
        let probes = self.memory.probes.iter();
        let failed: FailedProbes =
            probes.filter_map(|(id, probed)| Some((id.clone(), probed.failed.clone()?))).collect();
        let (context, limits) = (self.context.clone(), self.resize.cgroup_limits(pod));
        let told = self.status.clone();
        let writers = self.writers.clone();
        let work = Box::pin(async {
            if matches!(step, Step::Start { role: Role::Init | Role::App, .. }) {
                writers.admit(&context, pod).await?;
            }
            Box::pin(execute(&context, pod, &limits, told.as_ref(), records, step, &failed)).await
        });
        // Deleting the pod interrupts the step, which may be a long image pull.
        let terminating = |desired: &Desired| match desired {
            Desired::Removed => true,
            Desired::Assigned(pod) => is_deleting(pod),
        };
        match self.supervise(step, work, terminating).await {
            Some(result) => {
                self.count_start(step, result.as_ref().err());
                self.note(step, result)
            }
            None => Ok(None),
        }
    }

    /// Checks a step against the inputs that it was planned from. The planner guarantees these
    /// conditions for any pod and any `records`.
    fn assert_may_run(&self, pod: &Pod, records: &[ContainerInfo], step: &Step) {
        let owner = &self.pod;
        if matches!(step, Step::StartSandbox { .. } | Step::Start { .. }) {
            assert!(
                self.memory.termination.is_none() && !is_terminal(pod),
                "pod {owner} is terminated, so nothing may start in it: {step:?}"
            );
        }
        let mut running = records.iter().filter(|r| r.is_running());
        match step {
            Step::StartSandbox { .. } => {
                let id = running.next().map(|r| &r.id);
                assert!(id.is_none(), "pod {owner} must not get a new sandbox while {id:?} runs");
            }
            Step::Start { role, name, attempt, sandbox, .. } => {
                assert!(
                    running.any(|r| r.role == Role::Sandbox && r.id == *sandbox),
                    "container {name} of pod {owner} must join a running sandbox, not {sandbox}"
                );
                let same = records.iter().filter(|r| r.role == *role && r.container == *name);
                let latest = same.map(|r| r.attempt).max();
                assert!(
                    latest < Some(*attempt),
                    "attempt {attempt} of container {name} in pod {owner} must be after {latest:?}"
                );
            }
            Step::Stop(ids) | Step::Remove(ids) => {
                // The worker would repeat an empty step forever, without waiting.
                assert!(!ids.is_empty(), "a step of pod {owner} must name a container: {step:?}");
            }
            Step::Idle | Step::Gone => {}
        }
    }

    /// Updates the sandbox and container start metrics, unless the step is only waiting for a
    /// dependency.
    fn count_start(&self, step: &Step, error: Option<&StepError>) {
        let reason = error.map(|error| match error {
            StepError::Runtime(_) => "RuntimeError",
            StepError::Failed { reason, .. } => *reason,
        });
        if matches!(reason, Some(NETWORK_NOT_READY | CONTAINER_CREATING | NO_DEVICES)) {
            return;
        }
        let metrics = &self.context.metrics.pods;
        match step {
            Step::StartSandbox { .. } => metrics.sandbox_started(reason.is_some()),
            Step::Start { role, .. } => {
                metrics.container_started(*role);
                if let Some(reason) = reason {
                    metrics.container_failed(*role, reason);
                }
            }
            _ => {}
        }
    }

    /// Runs a step, and keeps the status current meanwhile. Returns `None` if the step was
    /// abandoned because the pod was evicted or finished, the node is shutting down, or
    /// `interrupts` matched a change.
    async fn supervise<T>(
        &mut self,
        step: &Step,
        work: impl Future<Output = T>,
        interrupts: impl FnMut(&Desired) -> bool,
    ) -> Option<T> {
        let (context, uid) = (self.context.clone(), self.pod.uid.clone());
        let mut desired = self.desired.clone();
        let interrupted = async {
            let closed = desired.wait_for(interrupts).await.is_err();
            if closed {
                std::future::pending::<()>().await;
            }
            let latest = desired.borrow().clone();
            Box::pin(end::settle_start(&context, &uid, step, &latest)).await;
        };
        let evicted = self.verdict.is_some();
        // A node shutdown does not interrupt a stop, because repeating it would run the preStop
        // hooks twice.
        let (stops, priority) = (matches!(step, Step::Stop(_)), self.priority());
        tokio::select! {
            biased;
            result = work => Some(result),
            () = interrupted => None,
            () = context.evictions.until_evicted(&uid), if !evicted => None,
            () = context.shutdown.turn(priority), if !stops => None,
            () = Box::pin(self.report_during(step)) => None,
        }
    }

    /// Records a step's failure for backoff and the status, or clears the record on success.
    fn note(&mut self, step: &Step, result: Result<(), StepError>) -> Synced {
        let now = quorate_objects::time::timestamp();
        match (step, result) {
            (Step::StartSandbox { .. }, Ok(())) => self.memory.sandbox = None,
            (Step::Start { name, .. }, Ok(())) => {
                self.memory.containers.remove(name);
            }
            (_, Ok(())) => {}
            (_, Err(StepError::Runtime(error))) => return Err(error),
            (Step::StartSandbox { .. }, Err(StepError::Failed { reason, message })) => {
                warn!(pod = %self.pod, error = message, "failed to create pod sandbox");
                let (name, text) = if reason == NETWORK_NOT_READY {
                    (NETWORK_NOT_READY, format!("network is not ready: {message}"))
                } else {
                    ("FailedCreatePodSandBox", format!("Failed to create pod sandbox: {message}"))
                };
                self.events.warning(None, name, text);
                let before = self.memory.sandbox.take().map_or(0, |f| f.before + 1);
                self.memory.sandbox = Some(StepFailure { reason, message, at: now, before });
            }
            (Step::Start { role, name, .. }, Err(StepError::Failed { reason, message })) => {
                info!(
                    pod = %self.pod,
                    container = name,
                    reason,
                    error = message,
                    "failed to start container"
                );
                let before = self.memory.containers.get(name).map_or(0, |f| f.before + 1);
                if message.contains(volumes::HOST_PATH_CHECK) {
                    self.events.warning(None, "FailedMount", message.clone());
                } else if reason == CONFIG_ERROR {
                    let part = Some((*role, name.as_str()));
                    self.events.warning(part, "Failed", format!("Error: {message}"));
                } else if reason == CONTAINER_CREATING && before >= FAILED_MOUNT_THRESHOLD {
                    self.events.warning(None, "FailedMount", message.clone());
                } else if [POLICY_NOT_ENFORCED, NO_DEVICES].contains(&reason) {
                    self.events.warning(None, reason, message.clone());
                }
                let failure = StepFailure { reason, message, at: now, before };
                self.memory.containers.insert(name.clone(), failure);
            }
            (_, Err(StepError::Failed { message, .. })) => {
                warn!(pod = %self.pod, error = message, "failed to run sync step; retrying");
                return Ok(Some(RETRY_DELAY));
            }
        }
        Ok(None)
    }

    /// Updates volume files, for example after a ConfigMap change or a token renewal. A failing
    /// volume does not block the others.
    async fn refresh_volumes(&mut self, pod: &Arc<Pod>) {
        self.upkeep.start(&self.context, pod);
        let Some(folder) = self.context.data_dir.clone() else { return };
        let pod = service_account::complete(pod);
        if !pod.spec.iter().flat_map(|s| s.volumes.iter().flatten()).any(volumes::has_files) {
            return;
        }
        let tokens = service_account::token_files(&self.context.tokens, &folder, &pod).await;
        let context = self.context.clone();
        let values = node_values(&context, self.status.as_ref());
        let refreshed = quorate_host::spawn_blocking(move || {
            let lookup = context.lookup();
            volumes::refresh(&folder, &pod, &lookup, &values, &tokens)
        });
        let Ok(errors) = refreshed.await else { return };
        for error in errors.iter().filter(|error| !self.stale.contains(error)) {
            warn!(pod = %self.pod, error, "failed to refresh volume; keeping its current files");
        }
        self.stale = errors;
    }
}

/// The time left until `due`, at most until the next periodic sync.
fn time_until(due: Option<Timestamp>) -> Duration {
    due.map_or(RESYNC_INTERVAL, |due| {
        let left = due.duration_since(quorate_objects::time::timestamp()).max(SignedDuration::ZERO);
        Duration::try_from(left).unwrap_or(RETRY_DELAY).min(RESYNC_INTERVAL)
    })
}
