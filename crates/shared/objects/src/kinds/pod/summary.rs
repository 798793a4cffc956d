//! The READY, STATUS, RESTARTS and READINESS GATES columns of a pod, by Kubernetes' rules.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerStateTerminated, ContainerStatus, Pod};

use super::GATED;
use crate::domain::pod;
use crate::values::time;

/// The cells that summarize a pod's containers.
pub(super) struct Summary {
    pub ready: String,
    pub status: String,
    pub restarts: String,
}

impl Summary {
    pub(super) fn of(this: &Pod, now: Timestamp) -> Self {
        let init: Vec<&Container> =
            this.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten()).collect();
        let sidecars = || init.iter().filter(|container| pod::is_sidecar(container));
        let is_sidecar = |one: &ContainerStatus| sidecars().any(|sidecar| sidecar.name == one.name);
        let (mut ready, mut reason) = (0_usize, None);
        // The containers whose restarts count.
        let mut counted = Vec::new();
        let statuses = this.status.iter().flat_map(|s| s.init_container_statuses.iter().flatten());
        for (index, one) in statuses.enumerate() {
            counted.push(one);
            if terminated(one).is_some_and(|ended| ended.exit_code == 0) {
                continue;
            }
            if is_sidecar(one) && one.started == Some(true) {
                ready += usize::from(one.ready);
                continue;
            }
            let why = container_reason(one).filter(|why| why != "PodInitializing");
            let why = why.unwrap_or_else(|| format!("{index}/{}", init.len()));
            reason = Some(format!("Init:{why}"));
            break;
        }
        if reason.is_none() || is_true(this, "Initialized") {
            counted.retain(|one| is_sidecar(one));
            counted.extend(pod::container_statuses(this));
            let serving = pod::container_statuses(this).filter(|one| is_serving(one)).count();
            ready += serving;
            reason = pod::container_statuses(this).find_map(container_reason).or(reason);
            if serving > 0 && reason.as_deref() == Some("Completed") {
                reason = Some(if pod::is_ready(this) { "Running" } else { "NotReady" }.to_owned());
            }
        }
        if pod::is_presumed_unready(this) {
            (ready, reason) = (0, Some(pod::NODE_LOST.to_owned()));
        }
        let total = this.spec.as_ref().map_or(0, |spec| spec.containers.len()) + sidecars().count();
        Self {
            ready: format!("{ready}/{total}"),
            status: status(this, reason),
            restarts: restarts(&counted, now),
        }
    }
}

/// How many of the pod's readiness gates are true; `None` if it has none.
pub(super) fn readiness_gates(this: &Pod) -> Option<String> {
    let gates = this.spec.as_ref()?.readiness_gates.as_ref().filter(|gates| !gates.is_empty())?;
    let open = gates.iter().filter(|gate| is_true(this, &gate.condition_type)).count();
    Some(format!("{open}/{}", gates.len()))
}

fn is_true(this: &Pod, condition: &str) -> bool {
    pod::condition(this, condition).is_some_and(|one| one.status == "True")
}

fn non_empty(text: &Option<String>) -> Option<String> {
    text.clone().filter(|text| !text.is_empty())
}

fn terminated(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    status.state.as_ref()?.terminated.as_ref()
}

fn is_serving(status: &ContainerStatus) -> bool {
    status.ready && status.state.as_ref().is_some_and(|state| state.running.is_some())
}

/// Why a container is not running.
fn container_reason(status: &ContainerStatus) -> Option<String> {
    let Some(ended) = terminated(status) else {
        return non_empty(&status.state.as_ref()?.waiting.as_ref()?.reason);
    };
    Some(non_empty(&ended.reason).unwrap_or_else(|| match ended.signal {
        Some(signal) if signal != 0 => format!("Signal:{signal}"),
        _ => format!("ExitCode:{}", ended.exit_code),
    }))
}

fn status(this: &Pod, of_containers: Option<String>) -> String {
    let own = this.status.as_ref().and_then(|status| non_empty(&status.reason));
    if pod::is_deleting(this) && own.as_deref() == Some("NodeLost") {
        return "Unknown".to_owned();
    }
    if pod::is_deleting(this) && !pod::is_terminal(this) {
        return "Terminating".to_owned();
    }
    let scheduled = pod::condition(this, "PodScheduled").and_then(|one| one.reason.clone());
    let gated = scheduled.filter(|reason| reason == GATED);
    of_containers.or(gated).or(own).unwrap_or_else(|| pod::phase(this).to_owned())
}

fn restarts(statuses: &[&ContainerStatus], now: Timestamp) -> String {
    let count = statuses.iter().map(|status| status.restart_count).fold(0, i32::saturating_add);
    let last = statuses
        .iter()
        .filter_map(|status| status.last_state.as_ref()?.terminated.as_ref()?.finished_at.clone())
        .max();
    match last {
        Some(last) if count > 0 => format!("{count} ({} ago)", time::age(last.0, now)),
        _ => count.to_string(),
    }
}

#[cfg(test)]
#[path = "summary_test.rs"]
mod tests;
