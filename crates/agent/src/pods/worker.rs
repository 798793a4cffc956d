//! Pod worker: the task that reconciles one pod. It lists the containers, reports the status,
//! executes one step, and waits for a change. No other task modifies the pod's containers, so steps
//! never race.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::context::{
    CONFIG_ERROR, CONTAINER_CREATING, Context, NETWORK_NOT_READY, POLICY_NOT_ENFORCED, StepError,
};
use super::events::Recorder;
use super::plan::{Plan, Step, StepFailure, WorkerState, plan, plan_end, sandbox_ip};
use super::probe::prober::Prober;
use super::steps::{
    FailedProbes, MIN_GRACE, execute, find_container, needs_leader_confirmation, node_values,
    stop_all,
};
use super::volumes::{self, disk, service_account};
use super::{resolve, status, termination};
use crate::assignments::SharedLookup;
use crate::network::bridge::NetworkState;
use crate::runtime::{ContainerInfo, PodRef, Role, RunState, RuntimeError};

/// Interval of syncs without a trigger, in case an event was lost.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between size checks of volumes with a `sizeLimit`.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before retrying after a runtime error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Grace period of orphaned containers that carry none in their labels.
const ORPHAN_GRACE_SECONDS: u32 = 10;
/// Attempts before a FailedMount Event; a PVC's volume is usually available by then.
const FAILED_MOUNT_THRESHOLD: u32 = 2;

/// What shall become of a pod.
#[derive(Debug, Clone)]
pub enum Desired {
    /// It is assigned. With a deletion timestamp it shall end, and that be told.
    Assigned(Arc<Pod>),
    /// It is not assigned (any more): nothing of it shall be left.
    Removed,
}

/// The worker of one pod.
pub struct Worker {
    context: Arc<Context>,
    pod: PodRef,
    desired: watch::Receiver<Desired>,
    wake: Arc<Notify>,
    memory: WorkerState,
    prober: Prober,
    events: Recorder,
    /// The last known object, for its grace and its last status.
    object: Option<Arc<Pod>>,
    status: Option<PodStatus>,
    /// When its volumes were measured last.
    measured: Option<Instant>,
    /// Why volumes could not be refreshed the last time.
    stale: Vec<String>,
    /// When its end began: all that is stopped shares one grace.
    ending: Option<Instant>,
    gone: bool,
}

impl Worker {
    /// A worker that has not looked yet.
    #[must_use]
    pub fn new(
        context: Arc<Context>,
        pod: PodRef,
        desired: watch::Receiver<Desired>,
        wake: Arc<Notify>,
    ) -> Self {
        let (memory, prober) = (WorkerState::default(), Prober::new(wake.clone()));
        let events = Recorder::new(&context, pod.clone());
        Self {
            context,
            pod,
            desired,
            wake,
            memory,
            prober,
            events,
            object: None,
            status: None,
            measured: None,
            stale: Vec::new(),
            ending: None,
            gone: false,
        }
    }

    /// Works until nothing of a removed pod is left. Dropping it stops nothing.
    pub async fn run(mut self) {
        loop {
            let desired = self.desired.borrow_and_update().clone();
            if let Desired::Assigned(pod) = &desired {
                self.object = Some(pod.clone());
            }
            let wait = match self.sync_pod(&desired).await {
                Ok(Some(wait)) => wait,
                Ok(None) if self.gone && matches!(desired, Desired::Removed) => return,
                Ok(None) => continue,
                Err(error) => {
                    warn!(pod = %self.pod, %error, "failed to sync pod; retrying");
                    RETRY_DELAY
                }
            };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                // Perhaps what was missing is there now.
                () = self.wake.notified() => {
                    let missing = [CONFIG_ERROR, CONTAINER_CREATING, POLICY_NOT_ENFORCED];
                    self.memory.containers.retain(|_, f| !missing.contains(&f.reason));
                }
                changed = self.desired.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Lists the containers and executes one step. Returns how long to wait; `None`: sync again at
    /// once.
    async fn sync_pod(&mut self, desired: &Desired) -> Result<Option<Duration>, RuntimeError> {
        let records = self.context.runtime.list(Some(&self.pod.uid)).await?;
        self.context.policy.set_sandbox(&self.pod.uid, sandbox_ip(&records));
        let waited = self.memory.sandbox.as_ref().is_some_and(|f| f.reason == NETWORK_NOT_READY);
        if waited && *self.context.network.borrow() == NetworkState::Ready {
            self.memory.sandbox = None;
        }
        let now = quorate_objects::time::timestamp();
        let ending = match desired {
            Desired::Removed => true,
            Desired::Assigned(pod) => pod.metadata.deletion_timestamp.is_some(),
        };
        if ending {
            return self.end(desired, &records, now).await;
        }
        (self.ending, self.gone) = (None, false);
        let Desired::Assigned(pod) = desired else { return Ok(None) };
        self.probe(pod, &records);
        self.read_termination_messages(pod, &records).await;
        self.report_status(pod, &records, now);
        let Plan { mut step, wake } = plan(pod, &records, &self.memory, now);
        if matches!(step, Step::StartSandbox { .. })
            && needs_leader_confirmation(&self.context, pod)
        {
            info!(pod = %self.pod, "deferring pod start until the leader confirms the assignment");
            step = Step::Idle;
        }
        if step == Step::Idle {
            let due = wake.map_or(RESYNC_INTERVAL, |due| {
                let left = due
                    .duration_since(quorate_objects::time::timestamp())
                    .max(SignedDuration::ZERO);
                Duration::try_from(left).unwrap_or(RETRY_DELAY).min(RESYNC_INTERVAL)
            });
            self.refresh_volumes(pod).await;
            return Ok(self.measure_volumes(pod).await.map(|again| again.min(due)));
        }
        debug!(pod = %self.pod, ?step, "running sync step");
        let mut interrupt = self.desired.clone();
        let (failed, told) = (self.failed_probes(), self.status.as_ref());
        tokio::select! {
            result = Box::pin(execute(&self.context, pod, told, &records, &step, &failed)) => {
                self.note(&step, result)
            }
            // A pull may last; a deletion does not wait for it.
            _ = until_terminating(&mut interrupt) => Ok(None),
        }
    }

    /// The containers that must be killed because of a failed probe.
    fn failed_probes(&self) -> FailedProbes {
        let probes = self.memory.probes.iter();
        probes.filter_map(|(id, probed)| Some((id.clone(), probed.failed.clone()?))).collect()
    }

    /// Remembers what a step could not do, and forgets it when it could.
    fn note(
        &mut self,
        step: &Step,
        result: Result<(), StepError>,
    ) -> Result<Option<Duration>, RuntimeError> {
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
                if reason == CONFIG_ERROR {
                    let part = Some((*role, name.as_str()));
                    self.events.warning(part, "Failed", format!("Error: {message}"));
                } else if reason == CONTAINER_CREATING && before >= FAILED_MOUNT_THRESHOLD {
                    self.events.warning(None, "FailedMount", message.clone());
                } else if reason == POLICY_NOT_ENFORCED {
                    self.events.warning(None, POLICY_NOT_ENFORCED, message.clone());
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

    /// Probes what runs, and takes in what probes have found.
    fn probe(&mut self, pod: &Pod, records: &[ContainerInfo]) {
        let known = self.status.as_ref().or(pod.status.as_ref());
        let (runtime, host) = (&self.context.runtime, self.context.node_address);
        if runtime.runs_processes() {
            self.prober.sync(runtime, pod, records, known, host, &self.events);
        }
        self.memory.probes = self.prober.results();
    }

    /// Leads a pod to its end.
    async fn end(
        &mut self,
        desired: &Desired,
        records: &[ContainerInfo],
        now: Timestamp,
    ) -> Result<Option<Duration>, RuntimeError> {
        let begun = *self.ending.get_or_insert_with(Instant::now);
        let assigned = match desired {
            Desired::Assigned(pod) => Some(pod.clone()),
            Desired::Removed => None,
        };
        if let Some(pod) = &assigned
            && records.iter().any(|r| r.role != Role::Sandbox)
        {
            // The last status with containers in it; after them there is nothing to see.
            self.probe(pod, records);
            self.read_termination_messages(pod, records).await;
            self.report_status(pod, records, now);
        }
        match plan_end(records) {
            Step::Stop(ids) => {
                let all = self.grace(records);
                let grace = all.saturating_sub(begun.elapsed()).max(MIN_GRACE.min(all));
                info!(pod = %self.pod, grace_seconds = grace.as_secs(), "stopping pod");
                let mut interrupt = self.desired.clone();
                let none = FailedProbes::new();
                let pod = self.object.as_deref();
                let stops = stop_all(&self.context, pod, records, &ids, grace, &none);
                tokio::select! {
                    result = Box::pin(stops) => result?,
                    () = until_grace_shortened(&mut interrupt, all) => {}
                }
                Ok(None)
            }
            Step::Remove(ids) => {
                for id in ids {
                    self.context.runtime.remove(&id).await?;
                }
                Ok(None)
            }
            _ => self.finish(assigned.as_deref()).await,
        }
    }

    /// Nothing runs any more.
    async fn finish(&mut self, assigned: Option<&Pod>) -> Result<Option<Duration>, RuntimeError> {
        let removed = self.remove_volumes().await;
        if !self.gone {
            info!(pod = %self.pod, "pod terminated and removed");
        }
        self.gone = true;
        let Some(pod) = assigned else {
            self.context.outbox.forget(&self.pod.uid);
            self.context.tokens.forget(&self.pod.uid);
            return Ok((!removed).then_some(RESYNC_INTERVAL));
        };
        let last = self.status.clone().or_else(|| pod.status.clone()).unwrap_or_default();
        self.context.outbox.put(&self.pod, &last, true);
        Ok(Some(RESYNC_INTERVAL))
    }

    /// Says whether there is nothing more to do: what is not permitted now will not be later.
    async fn remove_volumes(&self) -> bool {
        let Some(folder) = self.context.data_dir.clone() else { return true };
        let uid = self.pod.uid.clone();
        let removed = tokio::task::spawn_blocking(move || volumes::remove(&folder, &uid)).await;
        let Err(error) = removed.unwrap_or_else(|e| Err(e.into())) else { return true };
        warn!(pod = %self.pod, %error, "failed to remove pod volumes");
        error.kind() == io::ErrorKind::PermissionDenied
    }

    fn grace(&self, records: &[ContainerInfo]) -> Duration {
        let labelled = records.iter().filter(|r| r.role != Role::Sandbox).map(|r| r.grace).max();
        let own = self.object.as_deref().map(resolve::grace);
        Duration::from_secs(u64::from(own.or(labelled).unwrap_or(ORPHAN_GRACE_SECONDS)))
    }

    fn report_status(&mut self, pod: &Pod, records: &[ContainerInfo], now: Timestamp) {
        let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
        let over = matches!(phase, Some("Succeeded" | "Failed"));
        // What ended stays as it was told, even when its containers are gone by now.
        if over && pod.metadata.deletion_timestamp.is_none() {
            return;
        }
        let empty = PodStatus::default();
        self.memory.started_at = self.memory.started_at.or_else(|| {
            let told = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
            told.map(|time| time.0).or(Some(now))
        });
        let previous = self.status.as_ref().or(pod.status.as_ref()).unwrap_or(&empty);
        let computed = status::compute(&status::Input {
            pod,
            records,
            memory: &self.memory,
            previous,
            host_ip: self.context.node_address,
            now,
        });
        self.record_backoff_events(pod, previous, &computed);
        self.context.outbox.put(&self.pod, &computed, false);
        self.status = Some(computed);
    }

    /// Reads the termination messages of containers that exited since the last sync.
    async fn read_termination_messages(&mut self, pod: &Pod, records: &[ContainerInfo]) {
        self.memory.messages.retain(|id, _| records.iter().any(|record| record.id == *id));
        let over = |r: &&ContainerInfo| r.role != Role::Sandbox && r.state == RunState::Exited;
        for record in records.iter().filter(over) {
            if self.memory.messages.contains_key(&record.id) {
                continue;
            }
            let container = find_container(pod, record.role, &record.container);
            let Some(container) = container else { continue };
            let said = termination::message(&self.context, &container, record).await;
            self.memory.messages.insert(record.id.clone(), said);
        }
    }

    /// Looks whether volumes are larger than they may be, now and then. Answers when to look
    /// again; none: at once, because the pod has to go.
    async fn measure_volumes(&mut self, pod: &Arc<Pod>) -> Option<Duration> {
        let folder = self.context.data_dir.clone().filter(|_| disk::has_limits(pod));
        let Some(folder) = folder.filter(|_| self.memory.evicted.is_none()) else {
            return Some(RESYNC_INTERVAL);
        };
        let since = self.measured.map_or(SIZE_CHECK_INTERVAL, |at| at.elapsed());
        if let Some(left) = SIZE_CHECK_INTERVAL.checked_sub(since).filter(|left| !left.is_zero()) {
            return Some(left);
        }
        self.measured = Some(Instant::now());
        let measured = pod.clone();
        let excess = tokio::task::spawn_blocking(move || disk::excess(&folder, &measured)).await;
        let Ok(Some(why)) = excess else { return Some(SIZE_CHECK_INTERVAL) };
        info!(pod = %self.pod, reason = why, "evicted pod");
        self.events.warning(None, "Evicted", why.clone());
        self.memory.evicted = Some(why);
        None
    }

    /// Records Events for containers that have just entered a backoff.
    fn record_backoff_events(&self, pod: &Pod, before: &PodStatus, now: &PodStatus) {
        let reasons = |status: &PodStatus| -> Vec<(Role, String, Option<String>)> {
            let lists = [
                (Role::Init, &status.init_container_statuses),
                (Role::App, &status.container_statuses),
            ];
            let all = lists.into_iter().flat_map(|(role, list)| {
                list.iter().flatten().map(move |container| {
                    let waiting = container.state.as_ref().and_then(|s| s.waiting.as_ref());
                    (role, container.name.clone(), waiting.and_then(|w| w.reason.clone()))
                })
            });
            all.collect()
        };
        let known = reasons(before);
        for (role, name, reason) in reasons(now).into_iter().filter(|now| !known.contains(now)) {
            let part = Some((role, name.as_str()));
            match reason.as_deref() {
                Some("CrashLoopBackOff") => {
                    let text = format!(
                        "Back-off restarting failed container {name} in pod {}_{}({})",
                        self.pod.name, self.pod.namespace, self.pod.uid
                    );
                    self.events.warning(part, "BackOff", text);
                }
                Some("ImagePullBackOff") => {
                    let mut all = pod.spec.iter().flat_map(|spec| {
                        spec.containers.iter().chain(spec.init_containers.iter().flatten())
                    });
                    let image = all.find(|c| c.name == name).and_then(|c| c.image.clone());
                    let image = image.unwrap_or_default();
                    self.events.normal(
                        part,
                        "BackOff",
                        format!("Back-off pulling image \"{image}\""),
                    );
                }
                _ => {}
            }
        }
    }

    /// A ConfigMap may have changed, or a token been renewed: its files follow. What one volume
    /// lacks keeps no other from that.
    async fn refresh_volumes(&mut self, pod: &Arc<Pod>) {
        let Some(folder) = self.context.data_dir.clone() else { return };
        let pod = service_account::complete(pod);
        if !pod.spec.iter().flat_map(|s| s.volumes.iter().flatten()).any(volumes::has_files) {
            return;
        }
        let tokens = self.context.tokens.of_pod(&folder, &pod).await;
        let context = self.context.clone();
        let values = node_values(&context, self.status.as_ref());
        let refreshed = tokio::task::spawn_blocking(move || {
            let lookup = SharedLookup(context.objects.clone());
            volumes::refresh(&folder, &pod, &lookup, &values, &tokens)
        });
        let Ok(errors) = refreshed.await else { return };
        for error in errors.iter().filter(|error| !self.stale.contains(error)) {
            warn!(pod = %self.pod, error, "failed to refresh volume; keeping its current files");
        }
        self.stale = errors;
    }
}

async fn until_terminating(desired: &mut watch::Receiver<Desired>) {
    let ending = |desired: &Desired| match desired {
        Desired::Removed => true,
        Desired::Assigned(pod) => pod.metadata.deletion_timestamp.is_some(),
    };
    if desired.wait_for(ending).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until the pod's grace period is shortened. No other update, such as its own status coming
/// back, interrupts its termination.
async fn until_grace_shortened(desired: &mut watch::Receiver<Desired>, grace: Duration) {
    let hurried = |desired: &Desired| match desired {
        Desired::Removed => false,
        Desired::Assigned(pod) => Duration::from_secs(u64::from(resolve::grace(pod))) < grace,
    };
    if desired.wait_for(hurried).await.is_err() {
        std::future::pending::<()>().await;
    }
}
