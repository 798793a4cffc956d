//! Pod status computation: derives the phase, conditions and container statuses from the pod's
//! containers. No I/O.

pub mod conditions;

use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated,
    ContainerStateWaiting, ContainerStatus, HostIP, Pod, PodIP, PodStatus, VolumeMountStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::node;
use quorate_objects::pod::{INTERRUPTED, is_terminal, qos_class};
use quorate_runtime::{ContainerInfo, Role};

use super::context::CONTAINER_CREATING;
use super::cut;
use super::plan::{
    Kill, PORTS_TAKEN_MESSAGE, SHUTDOWN_MESSAGE, StepFailure, Termination, WorkerState, ephemeral,
    has_started, is_over, is_sidecar, newest, outcome, previous, restart_delay, restarts,
    sandbox_ip,
};

/// Total size of the termination and waiting messages of a pod's containers, as in Kubernetes. It
/// keeps the status of a pod with many containers within the masters' message limit.
const MAX_POD_MESSAGE_BYTES: usize = 12 * 1024;

/// Reason of a container that waits out its restart backoff.
pub const CRASH_LOOP: &str = "CrashLoopBackOff";
/// Reason of a container whose exit was not observed.
pub const STATUS_UNKNOWN: &str = "ContainerStatusUnknown";
/// Message of a container that was removed from the engine while it was known to be running.
pub const VANISHED: &str = "The container was removed before its exit could be observed";
/// Exit code of a container whose exit was not observed, as in Kubernetes.
pub const UNKNOWN_EXIT_CODE: i32 = 137;

pub struct Input<'a> {
    /// The pod as assigned.
    pub pod: &'a Pod,
    pub records: &'a [ContainerInfo],
    pub memory: &'a WorkerState,
    /// The status last reported, or else the one in the assigned pod. Unchanged fields keep their
    /// timestamps. Conditions that the agent does not own are not copied.
    pub previous: &'a PodStatus,
    pub host_ip: IpAddr,
    pub now: Timestamp,
}

#[must_use]
pub fn compute(input: &Input<'_>) -> PodStatus {
    let Some(spec) = input.pod.spec.as_ref() else { return input.previous.clone() };
    let mut status = input.previous.clone();
    let ephemeral = ephemeral(input.pod);
    let count = spec.init_containers.iter().flatten().count() + spec.containers.len();
    let share = MAX_POD_MESSAGE_BYTES / (count + ephemeral.len()).max(1);
    let over = is_over(input.pod, input.records, input.memory);
    let container_status = |container: &Container, role, initialized| {
        let mut status = container_status(input, container, role, initialized, over);
        cut_messages(&mut status, share);
        status
    };
    let specs = spec.init_containers.as_deref().unwrap_or_default();
    let inits: Vec<ContainerStatus> =
        specs.iter().map(|c| container_status(c, Role::Init, false)).collect();
    // Once the app containers have started, a sidecar's crash does not undo the initialization.
    let begun = input.records.iter().any(|record| record.role == Role::App);
    let passed = |status: &ContainerStatus, init: &Container| {
        begun || if is_sidecar(init) { status.started == Some(true) } else { status.ready }
    };
    let incomplete: Vec<&str> = (inits.iter().zip(specs))
        .filter(|(status, init)| !passed(status, init))
        .map(|(status, _)| status.name.as_str())
        .collect();
    let initialized = incomplete.is_empty();
    let apps: Vec<ContainerStatus> =
        spec.containers.iter().map(|c| container_status(c, Role::App, initialized)).collect();
    let ephemeral: Vec<ContainerStatus> =
        ephemeral.iter().map(|c| container_status(c, Role::Ephemeral, true)).collect();
    set_phase(input, &mut status, initialized, &apps);
    let besides =
        specs.iter().zip(&inits).filter(|(init, _)| is_sidecar(init)).map(|(_, status)| status);
    conditions::update(input, &mut status, &incomplete, &besides.chain(&apps).collect::<Vec<_>>());
    // A pod rejected at admission has no container statuses, so that kubectl shows the pod's
    // reason.
    let refused = input.records.is_empty() && status.reason.as_deref() == Some("Evicted");
    status.init_container_statuses = (!refused && !inits.is_empty()).then_some(inits);
    status.container_statuses = (!refused).then_some(apps);
    status.ephemeral_container_statuses = (!ephemeral.is_empty()).then_some(ephemeral);
    status.qos_class.get_or_insert_with(|| qos_class(spec).to_owned());
    status.observed_generation = input.pod.metadata.generation;
    status.host_ip = Some(input.host_ip.to_string());
    status.host_ips = Some(vec![HostIP { ip: input.host_ip.to_string() }]);
    let own = || sandbox_ip(input.records);
    let ip = if spec.host_network == Some(true) { Some(input.host_ip) } else { own() };
    if let Some(ip) = ip {
        status.pod_ip = Some(ip.to_string());
        status.pod_ips = Some(vec![PodIP { ip: ip.to_string() }]);
    }
    status.start_time.get_or_insert_with(|| Time(seconds(input.now)));
    status
}

/// Sets the phase, and the reason if the node terminated the pod.
///
/// Controllers replace a pod as soon as its phase is terminal, so a terminal phase is reported only
/// when all its containers have stopped.
fn set_phase(
    input: &Input<'_>,
    status: &mut PodStatus,
    initialized: bool,
    apps: &[ContainerStatus],
) {
    if let Some(stored) = input.pod.status.as_ref().filter(|_| is_terminal(input.pod)) {
        status.phase.clone_from(&stored.phase);
        status.reason.clone_from(&stored.reason);
        status.message.clone_from(&stored.message);
        return;
    }
    let begun = |s: &ContainerStatus| {
        let waiting = s.state.as_ref().is_none_or(|state| state.waiting.is_some());
        s.container_id.is_some()
            && (!waiting || s.last_state.as_ref().is_some_and(|last| last.terminated.is_some()))
    };
    let active = if initialized && apps.iter().all(begun) { "Running" } else { "Pending" };
    let stopped = input.records.iter().all(|record| record.role == Role::Sandbox || record.ended());
    let phase = match &input.memory.termination {
        _ if !stopped => active,
        Some(termination) => {
            let (reason, message) = match termination {
                Termination::DeadlineExceeded => (
                    "DeadlineExceeded",
                    "Pod was active on the node longer than the specified deadline",
                ),
                Termination::Shutdown => ("Terminated", SHUTDOWN_MESSAGE),
                Termination::Evicted { message, .. } if message == PORTS_TAKEN_MESSAGE => {
                    (quorate_objects::pod::PORTS_TAKEN, PORTS_TAKEN_MESSAGE)
                }
                Termination::Evicted { message, .. } => ("Evicted", message.as_str()),
            };
            status.reason = Some(reason.to_owned());
            status.message = Some(message.to_owned());
            "Failed"
        }
        None => match outcome(input.pod, input.records, input.memory) {
            Some(true) => "Succeeded",
            Some(false) => "Failed",
            None => active,
        },
    };
    status.phase = Some(phase.to_owned());
}

/// Truncates each of a container's termination and waiting messages to `bytes`.
fn cut_messages(status: &mut ContainerStatus, bytes: usize) {
    for state in [&mut status.state, &mut status.last_state].into_iter().flatten() {
        let waiting = state.waiting.as_mut().and_then(|waiting| waiting.message.as_mut());
        let ended = state.terminated.as_mut().and_then(|ended| ended.message.as_mut());
        waiting.into_iter().chain(ended).for_each(|message| cut(message, bytes));
    }
}

fn container_status(
    input: &Input<'_>,
    container: &Container,
    role: Role,
    initialized: bool,
    over: bool,
) -> ContainerStatus {
    let name = &container.name;
    let record = newest(input.records, role, name);
    let mut status = ContainerStatus {
        name: name.clone(),
        image: container.image.clone().unwrap_or_default(),
        ..Default::default()
    };
    let failure = input.memory.containers.get(name).filter(|_| !over);
    let waiting = failure.map(|f| waiting_for(f, container, role, input.now));
    let Some(record) = record else {
        status.state = Some(waiting.unwrap_or_else(|| not_begun(input, initialized)));
        status.started = Some(false);
        return status;
    };
    status.restart_count = i32::try_from(record.attempt).unwrap_or(i32::MAX);
    status.container_id = Some(format!("docker://{}", record.id));
    status.image_id.clone_from(&record.image_id);
    status.volume_mounts = image_volumes(container, record);
    let before = previous(input.records, role, name).filter(|p| p.ended());
    status.last_state = before.map(|record| terminated(input, record));
    if record.is_running() {
        let started_at = record.started_at.map(|t| Time(seconds(t)));
        let running = Some(ContainerStateRunning { started_at });
        status.state = Some(ContainerState { running, ..Default::default() });
        let started = has_started(container, record, input.memory);
        let probed = || input.memory.probes.get(&record.id).is_some_and(|probed| probed.ready);
        let counts = role == Role::App || (role == Role::Init && is_sidecar(container));
        status.started = Some(started);
        status.ready = counts
            && !over
            && started
            && !record.unready
            && (container.readiness_probe.is_none() || probed());
        return status;
    }
    status.started = Some(false);
    if !record.ended() {
        status.state = Some(not_begun(input, initialized));
    } else if waiting.is_some() || (!over && restarts(input.pod, record, input.memory)) {
        let next = waiting.unwrap_or_else(|| back_off(input, container, record));
        let reason = next.waiting.as_ref().and_then(|state| state.reason.as_deref());
        if reason == Some(CRASH_LOOP) && is_new_exit(input, record) {
            status.state = Some(terminated(input, record));
        } else {
            status.last_state = Some(terminated(input, record));
            status.state = Some(next);
        }
    } else {
        status.state = Some(terminated(input, record));
        status.ready = role == Role::Init
            && !is_sidecar(container)
            && record.exit_code == 0
            && !record.start_failed();
    }
    status
}

/// Whether a crash still belongs in `state`. It never moves back from `lastState`, although a
/// restarted agent sees every exit for the first time.
fn is_new_exit(input: &Input<'_>, record: &ContainerInfo) -> bool {
    let lists = [&input.previous.init_container_statuses, &input.previous.container_statuses];
    let has_moved = (lists.into_iter().flatten().flatten())
        .filter_map(|one| one.last_state.as_ref()?.terminated.as_ref()?.container_id.as_ref())
        .any(|id| id.ends_with(&record.id));
    !has_moved && input.memory.exit_shown_until(&record.id, input.now).is_some()
}

/// Mounts of the image's `VOLUME`s that are not in the pod's spec, each named after its Docker
/// volume.
fn image_volumes(container: &Container, record: &ContainerInfo) -> Option<Vec<VolumeMountStatus>> {
    let in_spec = |target: &str| {
        container.volume_mounts.iter().flatten().any(|mount| mount.mount_path == target)
    };
    let added = record.image_volumes.iter().filter(|volume| !in_spec(&volume.target));
    let status = added.map(|volume| VolumeMountStatus {
        name: volume.name.clone(),
        mount_path: volume.target.clone(),
        ..Default::default()
    });
    Some(status.collect::<Vec<_>>()).filter(|all| !all.is_empty())
}

fn waiting(reason: &str, message: Option<String>) -> ContainerState {
    ContainerState {
        waiting: Some(ContainerStateWaiting { reason: Some(reason.to_owned()), message }),
        ..Default::default()
    }
}

fn not_begun(input: &Input<'_>, initialized: bool) -> ContainerState {
    if input.memory.termination.is_some() {
        let terminated = ContainerStateTerminated {
            exit_code: UNKNOWN_EXIT_CODE,
            reason: Some(STATUS_UNKNOWN.to_owned()),
            message: Some("The pod was terminated before the container started".to_owned()),
            ..Default::default()
        };
        return ContainerState { terminated: Some(terminated), ..Default::default() };
    }
    match &input.memory.sandbox {
        Some(failure) => waiting(failure.reason, Some(failure.message.clone())),
        None if initialized => waiting("ContainerCreating", None),
        None => waiting("PodInitializing", None),
    }
}

/// The waiting state for a failed step. A failed pull shows ErrImagePull for 1 s, then
/// ImagePullBackOff.
fn waiting_for(
    failure: &StepFailure,
    container: &Container,
    role: Role,
    now: Timestamp,
) -> ContainerState {
    let shown = failure.at.saturating_add(SignedDuration::from_secs(1)).unwrap_or(now);
    if failure.reason == "ErrImagePull" && now >= shown {
        let image = container.image.as_deref().unwrap_or_default();
        let message = format!("Back-off pulling image \"{image}\": {}", failure.message);
        return waiting("ImagePullBackOff", Some(message));
    }
    let initializing = role == Role::Init && failure.reason == CONTAINER_CREATING;
    let reason = if initializing { "PodInitializing" } else { failure.reason };
    waiting(reason, Some(failure.message.clone()))
}

fn back_off(input: &Input<'_>, container: &Container, record: &ContainerInfo) -> ContainerState {
    let kill = input.memory.kills.get(&record.id);
    if kill == Some(&Kill::Shutdown) && input.memory.sandbox.is_none() {
        let message = "stopped for a node shutdown; starts again afterwards";
        return waiting(node::SHUTDOWN, Some(message.to_owned()));
    }
    // The container lost its sandbox, and restarts without backoff once there is a new one.
    if !record.start_failed() && has_lost_sandbox(input, record) {
        return not_begun(input, true);
    }
    if kill == Some(&Kill::SpecChanged) {
        return waiting("ContainerCreating", None);
    }
    if record.start_failed() && record.failures == 0 {
        return waiting("RunContainerError", Some(record.error.clone()));
    }
    let delay = restart_delay(record).0.as_secs();
    let mut message = format!(
        "back-off {delay}s restarting failed container={} pod={}_{}",
        container.name,
        input.pod.metadata.name.as_deref().unwrap_or_default(),
        input.pod.metadata.namespace.as_deref().unwrap_or_default(),
    );
    if record.start_failed() {
        message = format!("{message}: {}", record.error);
    }
    waiting(CRASH_LOOP, Some(message))
}

fn has_lost_sandbox(input: &Input<'_>, record: &ContainerInfo) -> bool {
    !record.sandbox.is_empty() && input.records.iter().all(|r| r.id != record.sandbox || r.ended())
}

/// Whether the container went down with its node or its sandbox, in a pod that goes on.
fn was_interrupted(input: &Input<'_>, record: &ContainerInfo) -> bool {
    let is_external = match input.memory.kills.get(&record.id) {
        Some(kill) => *kill == Kill::Shutdown,
        // SIGKILL, SIGTERM, and Docker's code for a container that it finds dead when it starts.
        None => matches!(record.exit_code, 137 | 143 | 255) && has_lost_sandbox(input, record),
    };
    is_external && !is_over(input.pod, input.records, input.memory)
}

fn terminated(input: &Input<'_>, record: &ContainerInfo) -> ContainerState {
    let said = || input.memory.messages.get(&record.id).filter(|said| !said.is_empty()).cloned();
    let error = Some(&record.error).filter(|error| !error.is_empty()).cloned();
    let reason = if record.start_failed() {
        "StartError"
    } else if record.error == VANISHED {
        STATUS_UNKNOWN
    } else if record.oom_killed {
        "OOMKilled"
    } else if was_interrupted(input, record) {
        INTERRUPTED
    } else if record.exit_code == 0 {
        "Completed"
    } else {
        "Error"
    };
    ContainerState {
        terminated: Some(ContainerStateTerminated {
            container_id: Some(format!("docker://{}", record.id)),
            exit_code: if record.start_failed() { 128 } else { record.exit_code },
            reason: Some(reason.to_owned()),
            message: error.or_else(said),
            signal: (record.exit_code > 128 && !record.start_failed())
                .then_some(record.exit_code - 128),
            started_at: record.started_at.map(|t| Time(seconds(t))),
            finished_at: Some(Time(seconds(record.end_time()))),
        }),
        ..Default::default()
    }
}

/// Truncates to whole seconds, as Kubernetes does, so that a status compares equal after a round
/// trip through the API.
fn seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

#[cfg(test)]
#[path = "status_test.rs"]
mod tests;
