//! Probe manager of a pod: runs one task per running container that has probes, and collects the
//! results.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, PodStatus, Probe};
use parking_lot::Mutex;
use quorate_runtime::{ContainerInfo, Role, Runtime};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use super::{Target, watch};
use crate::pods::events::Recorder;
use crate::pods::plan::{is_sidecar, sandbox_ip};
use crate::pods::probe_results::{ProbeFailure, ProbeResults, ProbeState};

pub struct Prober {
    results: Arc<Mutex<ProbeResults>>,
    tasks: HashMap<String, AbortOnDropHandle<()>>,
    /// Wakes the pod's worker.
    wake: Arc<Notify>,
}

impl Prober {
    #[must_use]
    pub fn new(wake: Arc<Notify>) -> Self {
        Self { results: Arc::default(), tasks: HashMap::new(), wake }
    }

    /// A snapshot of the current results.
    #[must_use]
    pub fn results(&self) -> ProbeResults {
        self.results.lock().clone()
    }

    /// Starts probing newly running containers and stops probing the rest. `known` is the pod's
    /// last status: a container that was ready before an agent restart stays ready until its probe
    /// fails.
    pub fn sync(
        &mut self,
        runtime: &Arc<dyn Runtime>,
        pod: &Pod,
        records: &[ContainerInfo],
        known: Option<&PodStatus>,
        host_ip: IpAddr,
        events: &Recorder,
    ) {
        let runs = |id: &String| records.iter().any(|r| r.id == *id && r.is_running());
        self.tasks.retain(|id, _| runs(id));
        self.results.lock().retain(|id, _| runs(id));
        let ip = sandbox_ip(records).unwrap_or(host_ip);
        for record in records.iter().filter(|r| r.is_running()) {
            if self.tasks.contains_key(&record.id) {
                continue;
            }
            let Some(container) = probed(pod, record) else { continue };
            let before = before(known, record);
            self.results.lock().insert(record.id.clone(), before.clone());
            let target = Target {
                runtime: Arc::clone(runtime),
                id: record.id.clone(),
                ip,
                container: Arc::new(container.clone()),
                passed_before: before.started,
            };
            let task = Task {
                pod: record.pod.to_string(),
                target,
                results: Arc::clone(&self.results),
                wake: Arc::clone(&self.wake),
                events: events.clone(),
                role: record.role,
            };
            // Probes one container. The task ends when the container stops or its startup probe
            // fails.
            let task = tokio::spawn(task.run(before.started, before.ready));
            self.tasks.insert(record.id.clone(), AbortOnDropHandle::new(task));
        }
    }
}

fn probed<'a>(pod: &'a Pod, record: &ContainerInfo) -> Option<&'a Container> {
    let spec = pod.spec.as_ref()?;
    let container = match record.role {
        Role::App => spec.containers.iter().find(|c| c.name == record.container)?,
        Role::Init => {
            let mut inits = spec.init_containers.iter().flatten();
            inits.find(|c| c.name == record.container && is_sidecar(c))?
        }
        Role::Sandbox | Role::Ephemeral => return None,
    };
    let probes = [&container.startup_probe, &container.liveness_probe, &container.readiness_probe];
    probes.iter().any(|probe| probe.is_some()).then_some(container)
}

/// The initial probe state: what the last status reported for this container ID.
fn before(known: Option<&PodStatus>, record: &ContainerInfo) -> ProbeState {
    let lists = known.map(|s| [&s.container_statuses, &s.init_container_statuses]);
    let mut all = lists.into_iter().flatten().flatten().flatten();
    let status = all
        .find(|status| status.container_id.as_deref().is_some_and(|id| id.ends_with(&record.id)));
    let Some(status) = status else { return ProbeState::default() };
    ProbeState { started: status.started == Some(true), ready: status.ready, failed: None }
}

struct Task {
    pod: String,
    target: Target,
    results: Arc<Mutex<ProbeResults>>,
    wake: Arc<Notify>,
    events: Recorder,
    role: Role,
}

impl Task {
    async fn run(self, started: bool, ready: bool) {
        let container = Arc::clone(&self.target.container);
        if let Some(probe) = container.startup_probe.as_ref().filter(|_| !started) {
            let mut alive = true;
            let verdict = |result: Result<(), String>| {
                alive = result.is_ok();
                match result {
                    Ok(()) => self.note(|probed| probed.started = true),
                    Err(message) => self.mark_failed("startup", probe, message),
                }
                true
            };
            self.watch("Startup", &self.target, probe, verdict).await;
            if !alive {
                return;
            }
        }
        let liveness = async {
            let Some(probe) = &container.liveness_probe else { return };
            let verdict = |result: Result<(), String>| {
                let Err(message) = result else { return false };
                self.mark_failed("liveness", probe, message);
                true
            };
            self.watch("Liveness", &self.target, probe, verdict).await;
        };
        let readiness = async {
            let Some(probe) = &container.readiness_probe else { return };
            let target = Target { passed_before: ready, ..self.target.clone() };
            let verdict = |result: Result<(), String>| {
                self.note(|probed| probed.ready = result.is_ok());
                false
            };
            self.watch("Readiness", &target, probe, verdict).await;
        };
        futures::future::join(Box::pin(liveness), Box::pin(readiness)).await;
    }

    /// Runs a probe, and records its failures and warnings as Events.
    async fn watch(
        &self,
        kind: &str,
        target: &Target,
        probe: &Probe,
        verdict: impl FnMut(Result<(), String>) -> bool,
    ) {
        let part = Some((self.role, target.container.name.as_str()));
        let event = |reason: &str, text: String| self.events.warning(part, reason, text);
        let failed = |message: &str| event("Unhealthy", format!("{kind} probe failed: {message}"));
        let warned = |text: &str| event("ProbeWarning", format!("{kind} probe warning: {text}"));
        watch(target, probe, failed, warned, verdict).await;
    }

    fn note(&self, change: impl FnOnce(&mut ProbeState)) {
        let mut results = self.results.lock();
        let Some(probed) = results.get_mut(&self.target.id) else { return };
        let before = probed.clone();
        change(probed);
        if *probed != before {
            drop(results);
            self.wake.notify_one();
        }
    }

    fn mark_failed(&self, kind: &str, probe: &Probe, message: String) {
        let container = &self.target.container.name;
        info!(
            pod = self.pod,
            container,
            probe = kind,
            error = message,
            "probe failed; killing container"
        );
        let seconds = probe.termination_grace_period_seconds.and_then(|s| u32::try_from(s).ok());
        let failure = ProbeFailure {
            message: format!("Container {container} failed {kind} probe"),
            grace: seconds.map(|seconds| Duration::from_secs(seconds.into())),
        };
        self.note(|probed| probed.failed = Some(failure));
    }
}
