//! Why a pod is not ready, or is not created. Findings report an obstacle once it has lasted;
//! `compose up` shows it at once.

use k8s_openapi::api::core::v1::{
    ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, Pod,
};
use quorate_objects::{pod, pod_data};

/// A container may exit a few times while it waits for another service. With the agent's back-off,
/// this is about half a minute.
const MAX_RESTARTS: i32 = 5;

/// Whether waiting helps, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outlook {
    /// Normal while a pod starts.
    Pending,
    /// A container runs, but its healthcheck has not passed.
    NotHealthy,
    /// A container has exited, and is restarted.
    Restarting,
    /// It can pass by itself, but soon or never.
    Stuck,
    /// Waiting is of no use.
    Fatal,
}

/// What holds up a pod or a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub outlook: Outlook,
    /// Follows a name, as in `is unschedulable: ...`.
    pub text: String,
}

/// `None` if the pod is ready or has ended.
#[must_use]
pub fn of_pod(object: &Pod) -> Option<Obstacle> {
    if pod::is_ready(object) || pod::is_terminal(object) {
        return None;
    }
    if let Some(outage) = pod::condition(object, pod::NODE_UNAVAILABLE) {
        let is_replaced = outage.reason.as_deref() == Some(pod::REPLACING);
        let outlook = if is_replaced { Outlook::Pending } else { Outlook::Stuck };
        let why = outage.message.as_deref().unwrap_or_default();
        return Some(Obstacle { outlook, text: format!("is on an unavailable node: {why}") });
    }
    if let Some(why) = pod::condition(object, "PodScheduled").filter(|it| it.status == "False") {
        let text = format!("is unschedulable: {}", why.message.as_deref().unwrap_or_default());
        return Some(Obstacle { outlook: Outlook::Stuck, text });
    }
    // An init container that runs has no healthcheck to pass.
    let init = init_statuses(object).filter(|status| !is_running(status));
    let unready = pod::container_statuses(object).chain(init).filter(|status| !status.ready);
    let worst = unready.map(|status| of_container(object, status)).max_by_key(|it| it.outlook);
    worst.or_else(|| {
        let unreported = ContainerStatus::default();
        let first = pod::container_statuses(object).next().unwrap_or(&unreported);
        Some(of_container(object, first))
    })
}

fn of_container(object: &Pod, status: &ContainerStatus) -> Obstacle {
    let reason = waiting(status).and_then(|it| it.reason.as_deref()).unwrap_or_default();
    let message = waiting(status).and_then(|it| it.message.as_deref()).unwrap_or_default();
    let restarts = status.restart_count;
    let (outlook, text) = match (reason, last_exit(status)) {
        _ if is_running(status) => {
            (Outlook::NotHealthy, "has not passed its healthcheck".to_owned())
        }
        ("ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName", _) => {
            let mut containers = object.spec.iter().flat_map(|spec| &spec.containers);
            let container = containers.find(|one| one.name == status.name);
            let image = container.and_then(|one| one.image.as_ref()).unwrap_or(&status.image);
            let node = pod::node_name(object).unwrap_or_default();
            (Outlook::Fatal, format!("cannot get image {image} on node {node}: {message}"))
        }
        ("RunContainerError", _) => (Outlook::Fatal, format!("cannot start: {message}")),
        (_, Some(exit)) if exit.reason.as_deref() == Some("StartError") => {
            (Outlook::Fatal, describe_exit(exit))
        }
        (_, Some(exit)) if restarts >= MAX_RESTARTS => {
            (Outlook::Fatal, format!("{} after {restarts} restarts", describe_exit(exit)))
        }
        (_, Some(exit)) => (Outlook::Restarting, describe_exit(exit)),
        ("" | "ContainerCreating" | "PodInitializing", _) if message.is_empty() => {
            (Outlook::Pending, "is being created".to_owned())
        }
        ("ContainerCreating" | "PodInitializing", _) => {
            (Outlook::Pending, format!("is being created: {message}"))
        }
        _ => (Outlook::Stuck, format!("cannot start ({reason}): {message}")),
    };
    Obstacle { outlook, text }
}

/// The meaning of a workload's true `ReplicaFailure` condition.
#[must_use]
pub fn of_replica_failure(reason: &str, message: &str) -> Obstacle {
    if reason == pod_data::WAITING {
        Obstacle { outlook: Outlook::Pending, text: format!("cannot start yet: {message}") }
    } else {
        Obstacle { outlook: Outlook::Stuck, text: format!("cannot create its pods: {message}") }
    }
}

/// How a container of a failed pod has ended, as in `exited with code 2`.
#[must_use]
pub fn failed_exit(object: &Pod) -> Option<String> {
    let exits = statuses(object).filter(|status| !is_running(status)).filter_map(last_exit);
    exits.min_by_key(|exit| exit.exit_code == 0).map(describe_exit)
}

pub(super) fn describe_exit(exit: &ContainerStateTerminated) -> String {
    match exit.reason.as_deref() {
        Some("StartError") => format!("cannot start: {}", exit.message.as_deref().unwrap_or("")),
        Some("OOMKilled") => "ran out of memory".to_owned(),
        _ => format!("exited with code {}", exit.exit_code),
    }
}

fn init_statuses(object: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    object.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten())
}

pub(super) fn statuses(object: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    init_statuses(object).chain(pod::container_statuses(object))
}

pub(super) fn waiting(status: &ContainerStatus) -> Option<&ContainerStateWaiting> {
    status.state.as_ref()?.waiting.as_ref()
}

fn is_running(status: &ContainerStatus) -> bool {
    status.state.as_ref().is_some_and(|state| state.running.is_some())
}

pub(super) fn last_exit(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    status.state.iter().chain(&status.last_state).find_map(|state| state.terminated.as_ref())
}
