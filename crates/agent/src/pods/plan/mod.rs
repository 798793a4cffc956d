//! Pod sync planner: a pure function from the Pod, its existing containers and its recorded
//! failures to the next step. The worker executes that one step and then plans again.

mod restart;

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, Pod};
pub use quorate_objects::pod::is_sidecar;
use quorate_objects::pod::is_terminal;
use quorate_runtime::{ContainerInfo, Role, RunState};
use serde::{Deserialize, Serialize};

pub use self::restart::{
    Kill, mark_changed_images, outcome, restart_delay, restart_policy, restarts,
};
use self::restart::{has_new_image, recent_failures};
use super::backoff;
use super::probe_results::ProbeResults;

/// How long a crash stays in `state.terminated`. Kubernetes' clients commonly poll every 2 s.
const EXIT_SHOWN: SignedDuration = SignedDuration::from_secs(3);

/// A failure to create a sandbox or container, which determines when to retry.
#[derive(Debug, Clone, PartialEq)]
pub struct StepFailure {
    /// The Kubernetes reason: "ErrImagePull", "CreateContainerConfigError", …
    pub reason: &'static str,
    pub message: String,
    pub at: Timestamp,
    /// Number of consecutive failures before this one.
    pub before: u32,
}

impl StepFailure {
    /// When to try again.
    #[must_use]
    pub fn retry_at(&self, now: Timestamp) -> Timestamp {
        let wait = match self.reason {
            // The missing dependency may appear at any moment, and checking is cheap, so there is
            // no backoff.
            "CreateContainerConfigError"
            | "ContainerCreating"
            | "WaitingForLease"
            | "WaitingForDevices" => SignedDuration::from_secs(2),
            _ => backoff::delay(self.before.saturating_add(1)),
        };
        after(self.at, wait, now)
    }
}

/// When a wait that began at `start` expires. If `start` is more than `wait` in the future, the
/// clock was set back by an unknown amount, and the wait counts as expired.
fn after(start: Timestamp, wait: SignedDuration, now: Timestamp) -> Timestamp {
    if start.duration_since(now) > wait {
        return now;
    }
    start.saturating_add(wait).unwrap_or(start)
}

/// Reason of the `DisruptionTarget` condition of a pod that is evicted for node pressure.
pub const TERMINATION_BY_NODE: &str = "TerminationByKubelet";

/// The node's decision to terminate a pod. It is final: the pod fails once its containers have
/// stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Termination {
    /// `activeDeadlineSeconds` has passed.
    DeadlineExceeded,
    /// A node shutdown interrupted a container that must not run again.
    Shutdown,
    /// The pod is evicted, or was not admitted. Refusals share this variant because earlier
    /// releases cannot read a saved history that has another.
    Evicted {
        /// The message for the pod's status.
        message: String,
        /// True for node pressure; false if the pod exceeded one of its own limits, or its host
        /// port is taken.
        node_pressure: bool,
    },
}

/// Kubernetes' message for [`Termination::Shutdown`].
pub const SHUTDOWN_MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";

/// The kubelet's message for a pod whose host port is taken. It identifies that refusal among the
/// uses of [`Termination::Evicted`].
pub const PORTS_TAKEN_MESSAGE: &str = "Pod was rejected: Predicate NodePorts failed: node(s) didn't \
                                       have free ports for the requested pod ports";

/// Worker state that cannot be recovered from the containers.
#[derive(Debug, Default)]
pub struct WorkerState {
    pub sandbox: Option<StepFailure>,
    /// The last failure to create each container, by name.
    pub containers: HashMap<String, StepFailure>,
    /// Probe results, by container ID.
    pub probes: ProbeResults,
    /// Termination messages of exited containers, by container ID.
    pub messages: HashMap<String, String>,
    /// When the worker first saw each exited container, by container ID.
    pub exits: HashMap<String, Timestamp>,
    /// Containers that the agent is stopping or has stopped in order to restart them, by container
    /// ID.
    pub kills: BTreeMap<String, Kill>,
    pub termination: Option<Termination>,
    /// When the pod started on this node.
    pub started_at: Option<Timestamp>,
}

impl WorkerState {
    /// Until when a crashed container is reported as terminated, before its backoff is; `None` once
    /// that has passed. The outbox keeps only a pod's latest status, so the state has to last.
    #[must_use]
    pub fn exit_shown_until(&self, id: &str, now: Timestamp) -> Option<Timestamp> {
        let until = after(*self.exits.get(id)?, EXIT_SHOWN, now);
        (until > now).then_some(until)
    }
}

/// One action on a pod's containers.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Nothing to do.
    Idle,
    /// Create and start the sandbox, which holds the pod's network.
    StartSandbox {
        /// Attempt number of the new sandbox.
        attempt: u32,
    },
    /// Create and start a container.
    Start {
        role: Role,
        name: String,
        /// Attempt number of the new container.
        attempt: u32,
        /// Consecutive failures so far, which determine the backoff.
        failures: u32,
        /// ID of the sandbox to join.
        sandbox: String,
    },
    /// Stop the containers with these IDs.
    Stop(Vec<String>),
    /// Remove the containers with these IDs.
    Remove(Vec<String>),
    /// All of the pod's containers have been removed.
    Gone,
}

/// The next step, and the latest time at which to plan again.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub step: Step,
    /// When the next backoff or deadline expires.
    pub wake: Option<Timestamp>,
}

impl Plan {
    fn now(step: Step) -> Self {
        Self { step, wake: None }
    }
}

/// The newest container with this role and name.
#[must_use]
pub fn newest<'a>(
    records: &'a [ContainerInfo],
    role: Role,
    name: &str,
) -> Option<&'a ContainerInfo> {
    records.iter().filter(|r| r.role == role && r.container == name).max_by_key(|r| r.attempt)
}

/// The second-newest container with this role and name.
#[must_use]
pub fn previous<'a>(
    records: &'a [ContainerInfo],
    role: Role,
    name: &str,
) -> Option<&'a ContainerInfo> {
    let newest = newest(records, role, name)?;
    records
        .iter()
        .filter(|r| r.role == role && r.container == name && r.attempt < newest.attempt)
        .max_by_key(|r| r.attempt)
}

#[must_use]
pub fn sandbox_ip(records: &[ContainerInfo]) -> Option<IpAddr> {
    records
        .iter()
        .filter(|r| r.role == Role::Sandbox && r.is_running())
        .max_by_key(|r| r.attempt)
        .and_then(|r| r.ip)
}

/// When the pod's `activeDeadlineSeconds` expires.
#[must_use]
pub fn deadline(pod: &Pod, started_at: Option<Timestamp>) -> Option<Timestamp> {
    let seconds = pod.spec.as_ref()?.active_deadline_seconds?;
    started_at?.checked_add(SignedDuration::from_secs(seconds)).ok()
}

/// Whether the pod has finished or is being terminated by the node, so that none of its containers
/// restarts.
#[must_use]
pub fn is_over(pod: &Pod, records: &[ContainerInfo], memory: &WorkerState) -> bool {
    memory.termination.is_some() || is_terminal(pod) || outcome(pod, records, memory).is_some()
}

/// Plans the next step for a pod that is assigned and not being deleted.
///
/// The pod's outcome is checked before its sandbox, so that a finished pod does not run again when
/// a Docker restart loses the sandbox; a pod that does get a new sandbox reruns its init
/// containers.
#[must_use]
pub fn plan(pod: &Pod, records: &[ContainerInfo], memory: &WorkerState, now: Timestamp) -> Plan {
    if is_over(pod, records, memory) {
        // Remove containers that never started: an interrupted start may still be in flight in the
        // engine.
        let unbegun = ids(records, |r| r.state == RunState::Created && !r.ended());
        if !unbegun.is_empty() {
            return Plan::now(Step::Remove(unbegun));
        }
        // Stop everything, including the sandbox, but keep the containers for their logs.
        return Plan::now(next_to_stop(records).map_or(Step::Idle, Step::Stop));
    }
    let mut plan = plan_running(pod, records, memory, now);
    plan.wake = plan.wake.into_iter().chain(deadline(pod, memory.started_at)).min();
    plan
}

/// The containers to stop next: app containers, then sidecars in reverse order, then the sandbox.
#[must_use]
pub fn next_to_stop(records: &[ContainerInfo]) -> Option<Vec<String>> {
    let running = |role| move |r: &&ContainerInfo| r.is_running() && r.role == role;
    let work = ids(records, |r| running(Role::App)(&r) || running(Role::Ephemeral)(&r));
    if !work.is_empty() {
        return Some(work);
    }
    let inits = records.iter().filter(running(Role::Init));
    if let Some(last) = inits.max_by_key(|r| (r.created_at, r.attempt)) {
        return Some(vec![last.id.clone()]);
    }
    let sandboxes = ids(records, |r| running(Role::Sandbox)(&r));
    (!sandboxes.is_empty()).then_some(sandboxes)
}

/// Plans the next step for a pod that has not finished.
fn plan_running(
    pod: &Pod,
    records: &[ContainerInfo],
    memory: &WorkerState,
    now: Timestamp,
) -> Plan {
    let killed = ids(records, |r| r.is_running() && memory.kills.contains_key(&r.id));
    if !killed.is_empty() {
        return Plan::now(Step::Stop(killed));
    }
    let sandbox = match sandbox(records, memory, now) {
        Ok(sandbox) => sandbox,
        Err(plan) => return plan,
    };
    let strays =
        ids(records, |r| r.role != Role::Sandbox && r.is_running() && r.sandbox != sandbox.id);
    if !strays.is_empty() {
        return Plan::now(Step::Stop(strays));
    }
    if let Some(old) = stale_containers(records) {
        return Plan::now(Step::Remove(old));
    }
    containers(pod, records, memory, now, sandbox)
}

/// Returns the running sandbox, or else the next step towards creating one.
fn sandbox<'a>(
    records: &'a [ContainerInfo],
    memory: &WorkerState,
    now: Timestamp,
) -> Result<&'a ContainerInfo, Plan> {
    let sandboxes = || records.iter().filter(|r| r.role == Role::Sandbox);
    let newest = sandboxes().max_by_key(|r| r.attempt);
    if let Some(sandbox) = newest.filter(|r| r.is_running()) {
        return Ok(sandbox);
    }
    // Containers are unreachable without their sandbox, so stop them too.
    let running = ids(records, |r| r.is_running());
    if !running.is_empty() {
        return Err(Plan::now(Step::Stop(running)));
    }
    if newest.is_some() {
        let attempt_base = ids(records, |r| r.role == Role::Sandbox);
        return Err(Plan::now(Step::Remove(attempt_base)));
    }
    if let Some(failure) = &memory.sandbox
        && failure.retry_at(now) > now
    {
        return Err(Plan { step: Step::Idle, wake: Some(failure.retry_at(now)) });
    }
    let attempt = records.iter().map(|r| r.attempt + 1).max().unwrap_or(0);
    Err(Plan::now(Step::StartSandbox { attempt }))
}

/// Containers to remove: those created but never started, and those older than the second-newest
/// (which is kept for its log).
fn stale_containers(records: &[ContainerInfo]) -> Option<Vec<String>> {
    let old = ids(records, |r| {
        if r.role == Role::Sandbox {
            return false;
        }
        let unbegun = r.state == RunState::Created && r.error.is_empty();
        let newer = records
            .iter()
            .filter(|o| o.role == r.role && o.container == r.container && o.attempt > r.attempt)
            .count();
        unbegun || (newer >= 2 && r.state != RunState::Running)
    });
    (!old.is_empty()).then_some(old)
}

fn containers(
    pod: &Pod,
    records: &[ContainerInfo],
    memory: &WorkerState,
    now: Timestamp,
    sandbox: &ContainerInfo,
) -> Plan {
    let Some(spec) = pod.spec.as_ref() else { return Plan::now(Step::Idle) };
    let mut wake: Option<Timestamp> = None;
    for container in ephemeral(pod) {
        // An ephemeral container runs once, regardless of the other containers.
        if newest(records, Role::Ephemeral, &container.name).is_none() {
            match step_for(pod, &container, Role::Ephemeral, None, memory, now, sandbox) {
                Ok(step) => return Plan::now(step),
                Err(due) => wake = wake.into_iter().chain(due).min(),
            }
        }
    }
    // Once an app container has started in this sandbox, sidecars no longer block the others.
    let begun = records.iter().any(|r| r.role == Role::App && r.sandbox == sandbox.id);
    for init in spec.init_containers.iter().flatten() {
        let record = newest(records, Role::Init, &init.name);
        let passed = if is_sidecar(init) {
            record.is_some_and(|r| has_started(init, r, memory))
        } else {
            // Init containers rerun in a new sandbox: what they set up in memory or in the network
            // is lost with the old one.
            begun
                || record.is_some_and(|r| {
                    r.state == RunState::Exited
                        && r.exit_code == 0
                        && r.sandbox == sandbox.id
                        && !restarts(pod, r, memory)
                })
        };
        if passed && !is_sidecar(init) {
            continue;
        }
        match step_for(pod, init, Role::Init, record, memory, now, sandbox) {
            Ok(step) => return Plan::now(step),
            Err(due) => wake = wake.into_iter().chain(due).min(),
        }
        let holds_up = !passed && (!begun || !is_sidecar(init));
        if holds_up {
            return Plan { step: Step::Idle, wake };
        }
    }
    for container in &spec.containers {
        let record = newest(records, Role::App, &container.name);
        match step_for(pod, container, Role::App, record, memory, now, sandbox) {
            Ok(step) => return Plan::now(step),
            Err(due) => wake = wake.into_iter().chain(due).min(),
        }
    }
    Plan { step: Step::Idle, wake }
}

/// Whether the container is running and has passed its startup probe, if it has one.
#[must_use]
pub fn has_started(container: &Container, record: &ContainerInfo, memory: &WorkerState) -> bool {
    let probed = || memory.probes.get(&record.id).is_some_and(|probed| probed.started);
    record.is_running() && (container.startup_probe.is_none() || probed())
}

/// The pod's ephemeral containers, converted to `Container`, which has the same field names.
#[must_use]
pub fn ephemeral(pod: &Pod) -> Vec<Container> {
    let all = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    all.filter_map(|one| {
        let value = serde_json::to_value(one).ok()?;
        serde_json::from_value(value).ok()
    })
    .collect()
}

/// Returns the step for one container. If none is due, `Err` holds the time at which to plan again,
/// if any.
fn step_for(
    pod: &Pod,
    container: &Container,
    role: Role,
    record: Option<&ContainerInfo>,
    memory: &WorkerState,
    now: Timestamp,
    sandbox: &ContainerInfo,
) -> Result<Step, Option<Timestamp>> {
    if let Some(failure) = memory.containers.get(&container.name)
        && failure.retry_at(now) > now
    {
        // Wake 1 s after the failure, when its reason changes to "…BackOff".
        let shown = failure.at.saturating_add(SignedDuration::from_secs(1)).unwrap_or(now);
        return Err(Some(if shown > now { shown } else { failure.retry_at(now) }));
    }
    let start = |attempt, failures| Step::Start {
        role,
        name: container.name.clone(),
        attempt,
        failures,
        sandbox: sandbox.id.clone(),
    };
    let Some(record) = record else { return Ok(start(0, 0)) };
    if record.is_running() {
        return Err(None);
    }
    let again = restarts(pod, record, memory);
    // Completed app containers do not rerun in a new sandbox.
    let lost_sandbox = record.sandbox != sandbox.id && (again || role != Role::App);
    // A new image may fix a crash loop, so it resets the backoff.
    let changed = again && has_new_image(container, record);
    let kill = memory.kills.get(&record.id);
    if changed || kill == Some(&Kill::Shutdown) {
        return Ok(start(record.attempt + 1, 0));
    }
    if lost_sandbox || kill == Some(&Kill::SpecChanged) {
        return Ok(start(record.attempt + 1, recent_failures(record)));
    }
    if !again {
        return Err(None);
    }
    let (delay, failures) = restart_delay(record);
    let due = after(record.end_time(), delay, now);
    if due <= now {
        return Ok(start(record.attempt + 1, failures));
    }
    Err(Some(memory.exit_shown_until(&record.id, now).map_or(due, |shown| shown.min(due))))
}

/// Plans the next teardown step: stop and remove the containers, then remove the sandbox.
#[must_use]
pub fn plan_end(records: &[ContainerInfo]) -> Step {
    let working = |r: &ContainerInfo| r.role != Role::Sandbox && r.is_running();
    if records.iter().any(working)
        && let Some(running) = next_to_stop(records)
    {
        return Step::Stop(running);
    }
    let ended = ids(records, |r| r.role != Role::Sandbox);
    if !ended.is_empty() {
        return Step::Remove(ended);
    }
    if records.is_empty() {
        return Step::Gone;
    }
    Step::Remove(ids(records, |_| true))
}

fn ids(records: &[ContainerInfo], mut wanted: impl FnMut(&ContainerInfo) -> bool) -> Vec<String> {
    records.iter().filter(|r| wanted(r)).map(|r| r.id.clone()).collect()
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
