//! Restore rules for workloads. One that the snapshot and the cluster both have gets only its spec
//! and metadata back, as from `kubectl apply`. What its controller created stays, so the controller
//! rolls the pods back by the workload's own strategy.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;

use super::draft::{Draft, annotate, items, with_identity};
use super::merge::{is_deleting, is_same, set, text};
use super::owners::Dependent;
use super::pods::is_controlled;
use super::scope::{
    self, CLAIMS, CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, JOBS, PODS, REPLICA_SETS, STATEFUL_SETS,
    WORKLOADS,
};

/// The Deployment controller's count of rollouts.
const REVISION: &str = "deployment.kubernetes.io/revision";
const AUTOSCALERS: &str = "horizontalpodautoscalers.autoscaling";
/// What the built-in controllers create for an owner.
const GENERATED: [&str; 7] = [
    PODS,
    REPLICA_SETS,
    JOBS,
    CLAIMS,
    "controllerrevisions.apps",
    "endpoints",
    "endpointslices.discovery.k8s.io",
];

pub(super) fn roll_back(draft: &mut Draft<'_>) {
    let autoscaled = autoscaled(draft);
    let mut settled = BTreeSet::new();
    for resource in WORKLOADS {
        for key in draft.selected_of(resource) {
            if settled.contains(&key) {
                continue;
            }
            let Some(saved) = draft.get(&key).filter(|saved| !is_deleting(saved)) else { continue };
            match draft.now(&key).filter(|now| !is_deleting(now)) {
                Some(now) if can_update(resource, &saved, &now) => {
                    if waits_for_operator(resource, &saved, &now) {
                        let text = "workloads that are paused, partitioned, OnDelete or plain \
                                    ReplicaSets keep pods of the newer template until you resume \
                                    them or delete those pods";
                        draft.warn(text, &key);
                    }
                    draft.put(&key, &updated(resource, saved, &now, autoscaled.contains(&key)));
                    settled.extend(keep_generated(draft, &key));
                }
                now => {
                    if now.is_some() {
                        let text = "workloads that were recreated with other immutable fields \
                                    lose all their pods at once";
                        draft.warn(text, &key);
                    }
                    recreate(draft, &key, saved);
                }
            }
        }
    }
}

/// Whether the present object's pods can belong to the saved one.
fn can_update(resource: &str, saved: &Value, now: &Value) -> bool {
    let equal = |field: &str| saved["spec"][field] == now["spec"][field];
    let claims = |object: &Value| -> Vec<Value> {
        let templates = items(&object["spec"]["volumeClaimTemplates"]);
        templates.iter().map(|claim| claim["metadata"]["name"].clone()).collect()
    };
    match resource {
        _ if is_same(Some(saved), Some(now)) => true,
        // They find their ReplicaSets and Jobs by owner reference.
        DEPLOYMENTS | CRON_JOBS => true,
        STATEFUL_SETS => equal("selector") && equal("serviceName") && claims(saved) == claims(now),
        // A Job of the same name is another run.
        JOBS => false,
        _ => equal("selector"),
    }
}

/// Whether the template changes, and the strategy leaves some running pods alone.
fn waits_for_operator(resource: &str, saved: &Value, now: &Value) -> bool {
    let spec = &saved["spec"];
    let strategy = &spec["updateStrategy"];
    spec["template"] != now["spec"]["template"]
        && match resource {
            DEPLOYMENTS => spec["paused"] == true,
            STATEFUL_SETS | DAEMON_SETS => {
                let partition = strategy["rollingUpdate"]["partition"].as_i64();
                strategy["type"] == "OnDelete" || partition > Some(0)
            }
            JOBS => false,
            _ => true,
        }
}

/// The status stays: it counts the present pods, and keeps Jobs and CronJobs from repeating a run.
fn updated(resource: &str, mut saved: Value, now: &Value, autoscaled: bool) -> Value {
    let is_running = |object: &Value| object["spec"]["replicas"].as_i64() > Some(0);
    if autoscaled && is_running(&saved) && is_running(now) {
        set(&mut saved, "/spec", "replicas", now["spec"]["replicas"].clone());
    }
    if resource == DEPLOYMENTS {
        annotate(&mut saved, REVISION, now["metadata"]["annotations"][REVISION].clone());
    }
    let finished = resource == JOBS && is_finished(now);
    with_identity(saved, now, if finished { &["status", "spec"] } else { &["status"] })
}

/// Leaves what controllers have created for `owner` as it is, and does not bring back what they
/// have deleted. Returns the keys of those objects.
pub(super) fn keep_generated(draft: &mut Draft<'_>, owner: &Bytes) -> BTreeSet<Bytes> {
    let mut keys = draft.current_owners.descendants(owner, is_generated);
    keys.retain(|key| !draft.changes(key) || !is_restored_by_itself(draft, key));
    let saved = draft.saved_owners.descendants(owner, is_generated);
    keys.extend(saved.into_iter().filter(|key| !draft.current.contains_key(key)));
    for key in &keys {
        draft.keep(key);
    }
    keys
}

fn is_generated(dependent: &Dependent) -> bool {
    dependent.controlled && GENERATED.contains(&scope::resource(&dependent.key))
}

/// Whether a controller's object still rolls back: a user wrote the saved one, or it is a pod whose
/// labels and images may have been edited. A Job counts its pods by their finalizers, so those stay.
fn is_restored_by_itself(draft: &Draft<'_>, key: &Bytes) -> bool {
    let Some((saved, now)) = draft.get(key).zip(draft.now(key)) else { return false };
    let owners = &now["metadata"]["ownerReferences"];
    let same_pod = scope::resource(key) == PODS
        && is_same(Some(&saved), Some(&now))
        && saved["metadata"]["ownerReferences"] == *owners
        && items(owners).iter().all(|owner| owner["kind"] != "Job");
    !is_deleting(&saved) && (same_pod || !is_controlled(&saved))
}

/// A workload that comes back has no pods yet, whatever its saved status says.
fn recreate(draft: &mut Draft<'_>, key: &Bytes, mut saved: Value) {
    match scope::resource(key) {
        JOBS => {}
        CRON_JOBS => skip_unfinished_runs(draft, key),
        _ => {
            if let Some(status) = saved.get_mut("status").and_then(Value::as_object_mut) {
                status.remove("conditions");
                for (field, value) in status {
                    if value.is_number() && field != "collisionCount" {
                        *value = 0.into();
                    }
                }
            }
            draft.put(key, &saved);
        }
    }
}

/// A run that was under way at the snapshot has ended since, and is not repeated.
fn skip_unfinished_runs(draft: &mut Draft<'_>, cron_job: &Bytes) {
    let is_job = |one: &Dependent| one.controlled && scope::resource(&one.key) == JOBS;
    for job in draft.saved_owners.descendants(cron_job, is_job) {
        if draft.now(&job).is_none() && draft.get(&job).is_some_and(|job| !is_finished(&job)) {
            draft.keep(&job);
            keep_generated(draft, &job);
        }
    }
}

pub(super) fn is_finished(job: &Value) -> bool {
    let ends = |one: &Value| matches!(text(&one["type"]), "Complete" | "Failed");
    items(&job["status"]["conditions"]).iter().any(|one| ends(one) && one["status"] == "True")
}

/// The keys of the workloads whose replicas a HorizontalPodAutoscaler sets after the restore.
fn autoscaled(draft: &Draft<'_>) -> BTreeSet<Bytes> {
    let target = |key: &Bytes| {
        let autoscaler = draft.get(key)?;
        let target = &autoscaler["spec"]["scaleTargetRef"];
        let kind = quorate_objects::Kind::by_resource(text(&target["kind"]))?;
        let name = format!("{}/{}", scope::namespace(key)?, text(&target["name"]));
        Some(Bytes::from(scope::key(&kind.resource(), &name)))
    };
    draft.list(AUTOSCALERS, None).iter().filter_map(target).collect()
}

#[cfg(test)]
#[path = "workloads_test.rs"]
mod tests;
