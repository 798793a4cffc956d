//! Deployment status: computes the replica counts and the Available, Progressing and ReplicaFailure
//! conditions. Does no I/O.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentCondition, DeploymentStatus, ReplicaSet, ReplicaSetCondition,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::rollback;

use super::plan::{Rollout, available, present, written};
use crate::workloads::replica_set::REPLICA_FAILURE;

/// Kubernetes' default of progressDeadlineSeconds.
const DEADLINE_DEFAULT: i32 = 600;
/// Condition and Event reason when the registry rejects a new ReplicaSet.
pub(super) const CREATE_ERROR: &str = "ReplicaSetCreateError";
/// Condition reason of a completed rollout.
const COMPLETE: &str = "NewReplicaSetAvailable";
/// Condition reason of a rollout that has stalled.
const DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";

/// Computes the status, and the time until the progress deadline.
pub(super) fn status(
    rollout: &Rollout<'_>,
    now: Timestamp,
) -> (DeploymentStatus, Option<Duration>) {
    let old = rollout.deployment.status.clone().unwrap_or_default();
    let sum = |count: fn(&ReplicaSet) -> i64| rollout.all().map(|set| count(set)).sum::<i64>();
    let ready = |set: &ReplicaSet| {
        let ready = set.status.as_ref().and_then(|status| status.ready_replicas);
        i64::from(ready.unwrap_or_default())
    };
    let (total, available) = (sum(present), sum(available));
    let mut status = DeploymentStatus {
        observed_generation: rollout.deployment.metadata.generation,
        replicas: Some(written(total)),
        updated_replicas: Some(written(rollout.new.as_ref().map_or(0, |set| present(set)))),
        ready_replicas: Some(written(sum(ready))),
        available_replicas: Some(written(available)),
        unavailable_replicas: Some(written((rollout.desired.max(total) - available).max(0))),
        ..old.clone()
    };
    let mut conditions = old.conditions.clone().unwrap_or_default();
    set_available(rollout, available, now, &mut conditions);
    set_failure(rollout, &mut conditions);
    let wait = set_progressing(rollout, &old, &status, now, &mut conditions);
    status.conditions = Some(conditions);
    (status, wait)
}

fn set_available(
    rollout: &Rollout<'_>,
    available: i64,
    now: Timestamp,
    conditions: &mut Vec<DeploymentCondition>,
) {
    let (status, reason, message) = if available >= rollout.desired - rollout.unavailable {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    set(conditions, "Available", status, reason, message.to_owned(), now, false);
}

/// Copies the ReplicaFailure condition from a ReplicaSet, preferring the new one.
fn set_failure(rollout: &Rollout<'_>, conditions: &mut Vec<DeploymentCondition>) {
    let of = |set: &ReplicaSet| -> Option<ReplicaSetCondition> {
        let mut all = set.status.as_ref()?.conditions.iter().flatten();
        all.find(|c| {
            c.type_.as_deref() == Some(REPLICA_FAILURE) && c.status.as_deref() == Some("True")
        })
        .cloned()
    };
    let new = rollout.new.as_ref().and_then(|set| of(set));
    let found = new.or_else(|| rollout.old.iter().find_map(|set| of(set)));
    conditions.retain(|c| c.type_.as_deref() != Some(REPLICA_FAILURE));
    conditions.extend(found.map(|failure| DeploymentCondition {
        type_: failure.type_,
        status: failure.status,
        reason: failure.reason,
        message: failure.message,
        last_update_time: failure.last_transition_time.clone(),
        last_transition_time: failure.last_transition_time,
    }));
    conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
}

/// The status of a Deployment whose new ReplicaSet was rejected.
pub(super) fn refused(
    deployment: &Deployment,
    set_name: &str,
    error: &str,
    now: Timestamp,
) -> DeploymentStatus {
    let mut status = deployment.status.clone().unwrap_or_default();
    let message = format!("Failed to create new replica set \"{set_name}\": {error}");
    let conditions = status.conditions.get_or_insert_default();
    set(conditions, "Progressing", "False", CREATE_ERROR, message, now, false);
    status
}

fn set_progressing(
    rollout: &Rollout<'_>,
    old: &DeploymentStatus,
    new: &DeploymentStatus,
    now: Timestamp,
    conditions: &mut Vec<DeploymentCondition>,
) -> Option<Duration> {
    let spec = &rollout.deployment.spec;
    let deadline = spec.progress_deadline_seconds.unwrap_or(DEADLINE_DEFAULT);
    let name = rollout.new.as_ref().and_then(|set| set.metadata.name.clone()).unwrap_or_default();
    let present = conditions.iter().find(|c| c.type_.as_deref() == Some("Progressing")).cloned();
    let reason = present.as_ref().and_then(|c| c.reason.as_deref()).unwrap_or_default();
    if rollout.is_paused() {
        let message = "Deployment is paused".to_owned();
        set(conditions, "Progressing", "Unknown", "DeploymentPaused", message, now, false);
        return None;
    }
    let done = completion_message(&name);
    let desired = Some(written(rollout.desired));
    if new.updated_replicas == desired
        && new.replicas == desired
        && new.available_replicas == desired
    {
        set(conditions, "Progressing", "True", COMPLETE, done, now, false);
        return None;
    }
    // Scaling or replacing lost pods is not a rollout, so the progress deadline does not apply.
    let of_this_set = present.as_ref().and_then(|c| c.message.as_ref()) == Some(&done);
    if reason == COMPLETE && of_this_set && new.replicas == new.updated_replicas {
        return None;
    }
    let progressed = new.updated_replicas > old.updated_replicas
        || new.ready_replicas > old.ready_replicas
        || new.available_replicas > old.available_replicas
        || new.observed_generation != old.observed_generation
        || (new.replicas < old.replicas && new.updated_replicas >= old.updated_replicas);
    let fresh = matches!(reason, "" | "DeploymentPaused" | CREATE_ERROR);
    if progressed || fresh {
        let message = format!("ReplicaSet \"{name}\" is progressing.");
        set(conditions, "Progressing", "True", "ReplicaSetUpdated", message, now, true);
        return Some(seconds(deadline));
    }
    if matches!(reason, DEADLINE_EXCEEDED | COMPLETE) {
        return None;
    }
    let since = present.and_then(|c| c.last_update_time).map_or(now, |t| t.0);
    let left = i64::from(deadline) - (now.as_second() - since.as_second());
    if left > 0 {
        return Some(Duration::from_secs(u64::try_from(left).unwrap_or_default()));
    }
    let message = format!("ReplicaSet \"{name}\" has timed out progressing.");
    set(conditions, "Progressing", "False", DEADLINE_EXCEEDED, message, now, false);
    None
}

fn completion_message(set_name: &str) -> String {
    format!("ReplicaSet \"{set_name}\" has successfully progressed.")
}

/// The stored Progressing condition, if it has this reason.
fn progressing<'a>(deployment: &'a Deployment, reason: &str) -> Option<&'a DeploymentCondition> {
    let mut conditions = deployment.status.as_ref()?.conditions.iter().flatten();
    conditions
        .find(|c| c.type_.as_deref() == Some("Progressing") && c.reason.as_deref() == Some(reason))
}

/// The ReplicaSet whose rollout the stored status reports as complete, and since when.
pub(super) fn completed<'a>(rollout: &'a Rollout<'_>) -> Option<(&'a Arc<ReplicaSet>, Timestamp)> {
    let condition = progressing(rollout.deployment, COMPLETE)?;
    let is_named = |set: &&Arc<ReplicaSet>| {
        condition.message == set.metadata.name.as_deref().map(completion_message)
    };
    Some((rollout.all().find(is_named)?, condition.last_update_time.as_ref()?.0))
}

/// The progress deadline in seconds, if the stored status reports it as exceeded.
pub(super) fn exceeded_deadline(deployment: &Deployment) -> Option<i64> {
    progressing(deployment, DEADLINE_EXCEEDED)?;
    Some(deployment.spec.progress_deadline_seconds.unwrap_or(DEADLINE_DEFAULT).into())
}

/// The reason and the message of the `quorate.dev/RolledBack` condition.
pub(super) struct RollbackReport {
    pub reason: &'static str,
    pub message: String,
}

/// Sets or removes the condition of automatic rollback.
pub(super) fn set_rollback(
    status: &mut DeploymentStatus,
    report: Option<RollbackReport>,
    now: Timestamp,
) {
    let conditions = status.conditions.get_or_insert_default();
    match report {
        Some(report) => {
            let value = if report.reason == rollback::ROLLOUT_FAILED { "True" } else { "False" };
            set(conditions, rollback::CONDITION, value, report.reason, report.message, now, false);
        }
        None => conditions.retain(|c| c.type_.as_deref() != Some(rollback::CONDITION)),
    }
}

fn seconds(seconds: i32) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
}

/// Sets a condition. `touch` refreshes `lastUpdateTime` even if nothing else changes.
fn set(
    conditions: &mut Vec<DeploymentCondition>,
    condition: &str,
    status: &str,
    reason: &str,
    message: String,
    now: Timestamp,
    touch: bool,
) {
    let at = conditions.iter().position(|c| c.type_.as_deref() == Some(condition));
    let old = at.map(|at| conditions.swap_remove(at));
    let same = old.as_ref().is_some_and(|old| {
        old.status.as_deref() == Some(status) && old.reason.as_deref() == Some(reason)
    });
    if let Some(old) = old.clone().filter(|_| same && !touch) {
        conditions.push(DeploymentCondition { message: Some(message), ..old });
    } else {
        let kept = old.filter(|old| old.status.as_deref() == Some(status));
        let since = kept.and_then(|old| old.last_transition_time).unwrap_or(Time(now));
        conditions.push(DeploymentCondition {
            type_: Some(condition.to_owned()),
            status: Some(status.to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_update_time: Some(Time(now)),
            last_transition_time: Some(since),
        });
    }
    conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
}

#[cfg(test)]
#[path = "status_test.rs"]
mod tests;
