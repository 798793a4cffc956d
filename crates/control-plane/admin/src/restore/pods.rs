//! Merge rules for pods, which must keep describing the containers that run on the nodes.

use jiff::SignedDuration;
use quorate_objects::time;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::merge::{Merger, Target, is_deleting, is_same, set, text};
use super::scope;

/// Kubernetes' default for `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_SECONDS: i64 = 30;

/// Decides about a pod whose two versions differ.
pub(super) fn target(
    merger: &Merger<'_>,
    saved: Option<&Value>,
    current: Option<&Value>,
) -> Target {
    let same = is_same(saved, current);
    let saved = saved.filter(|pod| !is_deleting(pod));
    match (saved, current) {
        (Some(saved), Some(now)) if same && !is_deleting(now) => {
            Target::Merged(running(saved, now))
        }
        // Its controller counts it, and it needs no container.
        (Some(saved), None) if has_ended(saved) => Target::Saved,
        // No controller would create it again.
        (Some(saved), _) if !is_controlled(saved) => {
            let mut pod = if has_ended(saved) { saved.clone() } else { pending(merger, saved) };
            // An agent never stops terminating a pod, so this has to be another one.
            if same {
                set(&mut pod, "/metadata", "uid", new_uid(saved, merger.revision).into());
            }
            Target::Merged(pod)
        }
        (_, Some(now)) if same && is_deleting(now) => Target::Current,
        (_, Some(now)) if has_containers(merger, now) => Target::Merged(terminating(now)),
        _ => Target::Absent,
    }
}

/// A pod that both have keeps its node, resources and status. Its metadata and images roll back.
fn running(saved: &Value, now: &Value) -> Value {
    let mut pod = now.clone();
    for field in ["labels", "annotations", "ownerReferences", "finalizers"] {
        set(&mut pod, "/metadata", field, saved["metadata"][field].clone());
    }
    for list in ["initContainers", "containers"] {
        for (index, container) in saved["spec"][list].as_array().into_iter().flatten().enumerate() {
            set(&mut pod, &format!("/spec/{list}/{index}"), "image", container["image"].clone());
        }
    }
    pod
}

/// A pod whose containers are gone starts again, on the same node if that still exists.
fn pending(merger: &Merger<'_>, saved: &Value) -> Value {
    let mut pod = saved.clone();
    let node_exists = has_node(merger, saved);
    if !node_exists {
        set(&mut pod, "/spec", "nodeName", Value::Null);
    }
    let conditions = saved["status"]["conditions"].as_array().into_iter().flatten();
    let scheduled: Vec<Value> =
        conditions.filter(|one| node_exists && one["type"] == "PodScheduled").cloned().collect();
    set(&mut pod, "", "status", json!({"phase": "Pending"}));
    set(&mut pod, "/status", "qosClass", saved["status"]["qosClass"].clone());
    if !scheduled.is_empty() {
        set(&mut pod, "/status", "conditions", scheduled.into());
    }
    pod
}

/// A pod that the snapshot lacks shuts down gracefully, and holds its name and its node's resources
/// until then. Its finalizers go, because whatever would remove them may be gone.
fn terminating(now: &Value) -> Value {
    let mut pod = now.clone();
    set(&mut pod, "/metadata", "finalizers", Value::Null);
    if !is_deleting(now) {
        let grace = now["spec"]["terminationGracePeriodSeconds"].as_i64();
        let grace = grace.unwrap_or(DEFAULT_GRACE_SECONDS).max(1);
        let start = time::timestamp();
        let end = start.checked_add(SignedDuration::from_secs(grace)).unwrap_or(start);
        set(&mut pod, "/metadata", "deletionTimestamp", time::format(end).into());
        set(&mut pod, "/metadata", "deletionGracePeriodSeconds", grace.into());
    }
    pod
}

pub(super) fn has_ended(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

fn has_node(merger: &Merger<'_>, pod: &Value) -> bool {
    merger.current.contains_key(scope::key("nodes", text(&pod["spec"]["nodeName"])).as_bytes())
}

fn has_containers(merger: &Merger<'_>, pod: &Value) -> bool {
    has_node(merger, pod) && !has_ended(pod)
}

pub(super) fn is_controlled(pod: &Value) -> bool {
    let mut owners = pod["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|owner| owner["controller"] == true)
}

/// A UUID derived from the pod's UID and the revision.
fn new_uid(pod: &Value, revision: u64) -> String {
    let seed = format!("{}@{revision}", text(&pod["metadata"]["uid"]));
    let hash = digest(&SHA256, seed.as_bytes());
    let number = hash.as_ref().iter().take(16).fold(0_u128, |n, byte| (n << 8) | u128::from(*byte));
    let hex = format!("{number:032x}");
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}
