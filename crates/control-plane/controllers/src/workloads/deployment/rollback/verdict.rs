//! Decides from the new ReplicaSet's pods whether a rollout has failed. Does no I/O.
//!
//! Only what happened after the last outage counts, so the progress deadline alone is no verdict.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::pod;

use crate::workloads::replica_set::FAILED_CREATE;

/// A container may exit a few times while it waits for another service.
const MAX_RESTARTS: i32 = 3;
/// How long a container may be unable to start, for instance while a registry is briefly down.
const START_TIMEOUT_SECONDS: i64 = 30;
/// How long pods may be refused. A quota frees up only when the old pods have stopped.
const CREATE_TIMEOUT_SECONDS: i64 = 60;
/// The least time for pulling an image, whatever the progress deadline is.
const PULL_TIMEOUT_SECONDS: i64 = 600;
/// How long after an outage its effects, such as a database that is still starting, may last.
const RECOVERY_SECONDS: i64 = 30;
/// The most of an agent's or a webhook's message that is quoted.
const MAX_DETAIL_CHARS: usize = 300;

/// Reasons of a waiting container that cannot be started.
const START_FAILURES: [&str; 8] = [
    "CreateContainerConfigError",
    "CreateContainerError",
    "CreatePodSandboxError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];

/// What a failure is measured against. Times are seconds since the epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Judge {
    pub now: i64,
    /// When the last outage ended.
    pub stable_since: i64,
    /// `progressDeadlineSeconds`, if the rollout has exceeded it.
    pub exceeded_deadline: Option<i64>,
}

pub(super) fn seconds(time: Option<&Time>) -> Option<i64> {
    time.map(|time| time.0.as_second())
}

fn shortened(message: Option<&str>) -> String {
    message.unwrap_or_default().chars().take(MAX_DETAIL_CHARS).collect()
}

impl Judge {
    /// From when the failures of something that began at `start` count.
    fn counts_from(self, start: Option<&Time>) -> i64 {
        let start = seconds(start).unwrap_or(self.now);
        if start >= self.stable_since { start } else { self.stable_since + RECOVERY_SECONDS }
    }

    /// Why the set has failed to create its pods, if it has.
    pub fn refusal(self, set: &ReplicaSet) -> Option<String> {
        let mut conditions = set.status.as_ref()?.conditions.iter().flatten();
        let refused = conditions.find(|one| one.reason.as_deref() == Some(FAILED_CREATE))?;
        let from = self.counts_from(refused.last_transition_time.as_ref());
        (self.now - from >= CREATE_TIMEOUT_SECONDS)
            .then(|| format!("its pods are refused: {}", shortened(refused.message.as_deref())))
    }

    /// Why the pod has failed, if it has.
    pub fn failure(self, object: &Pod) -> Option<String> {
        if pod::is_ready(object) {
            return None;
        }
        let from = self.counts_from(object.metadata.creation_timestamp.as_ref());
        let inits = object.status.iter().flat_map(|s| s.init_container_statuses.iter().flatten());
        let containers: Vec<_> = inits.chain(pod::container_statuses(object)).collect();
        let broken = containers.iter().find_map(|status| self.container_failure(status, from));
        let cause = broken.or_else(|| self.timeout(object, &containers, from))?;
        Some(format!("pod {}: {cause}", object.metadata.name.as_deref().unwrap_or_default()))
    }

    fn container_failure(self, status: &ContainerStatus, from: i64) -> Option<String> {
        let state = status.state.as_ref().filter(|state| state.running.is_none())?;
        let (name, restarts) = (&status.name, status.restart_count);
        if let Some(waiting) = &state.waiting
            && let Some(reason) = waiting.reason.as_deref().filter(|r| START_FAILURES.contains(r))
            && self.now - from >= START_TIMEOUT_SECONDS
        {
            let detail = shortened(waiting.message.as_deref());
            return Some(format!("container {name} cannot start ({reason}): {detail}"));
        }
        let last = status.last_state.as_ref().and_then(|last| last.terminated.as_ref());
        let exit = state.terminated.as_ref().or(last)?;
        let is_recent = seconds(exit.finished_at.as_ref()).is_some_and(|at| at >= from);
        // An init container that has completed counts as ready.
        if restarts < MAX_RESTARTS || !is_recent || status.ready {
            return None;
        }
        let how = match exit.reason.as_deref() {
            Some("OOMKilled") => "ran out of memory".to_owned(),
            Some("StartError") => format!("failed ({})", shortened(exit.message.as_deref())),
            _ => format!("exited with code {}", exit.exit_code),
        };
        Some(format!("container {name} {how} after {restarts} restarts"))
    }

    /// The pod must have had the whole deadline for its present stage: scheduling, pulling or
    /// becoming ready.
    fn timeout(self, object: &Pod, containers: &[&ContainerStatus], from: i64) -> Option<String> {
        let deadline = self.exceeded_deadline?;
        let running = containers.iter().filter_map(|one| one.state.as_ref()?.running.as_ref());
        let started = running.filter_map(|state| seconds(state.started_at.as_ref())).max();
        let (from, limit, what) = if pod::node_name(object).is_none() {
            let why = pod::condition(object, "PodScheduled").and_then(|c| c.message.as_deref());
            (from, deadline, format!("not scheduled ({})", shortened(why)))
        } else if pod::phase(object) == "Pending" {
            (from, deadline.max(PULL_TIMEOUT_SECONDS), "not started".to_owned())
        } else {
            (from.max(started.unwrap_or(from)), deadline, "not ready".to_owned())
        };
        (self.now - from >= limit).then(|| format!("{what} after {limit} s"))
    }
}

#[cfg(test)]
#[path = "verdict_test.rs"]
mod tests;
