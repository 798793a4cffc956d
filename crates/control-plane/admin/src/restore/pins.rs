//! Restore rules for Compose's PVCs. A *pin* holds a service on the node of its bind-mounted
//! directory. A restore does not move the directory, so the pins stay as they are. Volumes that the
//! snapshot lacks stay as after `compose down`, or the next `up` would start with empty ones.

use std::path::Path;

use bytes::Bytes;
use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::volume_protection::PINNED_PATH;
use serde_json::{Value, json};

use super::draft::{Draft, items};
use super::merge::{is_deleting, set, text};
use super::scope::{self, CLAIMS, DEPLOYMENTS, JOBS, NAMESPACES, REPLICA_SETS, STATEFUL_SETS};

pub(super) fn keep(draft: &mut Draft<'_>) {
    let pin = |key: &Bytes, draft: &Draft<'_>| {
        let claim = draft.now(key).filter(|claim| !is_deleting(claim))?;
        claim["metadata"]["annotations"][PINNED_PATH].is_string().then_some(claim)
    };
    for key in draft.changed(CLAIMS) {
        if pin(&key, draft).is_some() {
            keep_with_namespace(draft, &key);
        } else if draft.get(&key).is_none() && draft.now(&key).is_some_and(|now| is_volume(&now)) {
            keep_with_namespace(draft, &key);
            let text = "volumes of Compose projects that the snapshot lacks were kept; `quorate \
                        compose down -v` deletes them";
            draft.warn(text, &key);
        }
    }
    for key in draft.list(CLAIMS, None) {
        let Some(claim) = pin(&key, draft) else { continue };
        for resource in [DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS, JOBS] {
            for workload in draft.list(resource, scope::namespace(&key)) {
                if draft.changes(&workload) {
                    add(draft, &workload, &claim);
                }
            }
        }
    }
}

/// Whether a PVC is a project's own, and has data.
fn is_volume(claim: &Value) -> bool {
    claim["metadata"]["labels"][PROJECT_LABEL].is_string()
        && items(&claim["metadata"]["ownerReferences"]).is_empty()
        && !text(&claim["spec"]["volumeName"]).is_empty()
        && !is_deleting(claim)
}

fn keep_with_namespace(draft: &mut Draft<'_>, claim: &Bytes) {
    draft.keep(claim);
    let Some(name) = scope::namespace(claim) else { return };
    let namespace = Bytes::from(scope::key(NAMESPACES, name));
    if draft.get(&namespace).is_none() {
        draft.keep(&namespace);
        let text =
            "namespaces that the snapshot lacks were kept for their Compose volumes and pins";
        draft.warn(text, &namespace);
    }
}

/// Pins a template from before the pin existed, which would otherwise start on an empty directory
/// on any node.
fn add(draft: &mut Draft<'_>, key: &Bytes, pin: &Value) {
    let Some(mut workload) = draft.get(key) else { return };
    let (template, pin) = (&workload["spec"]["template"], &pin["metadata"]);
    let directory = Path::new(text(&pin["annotations"][PINNED_PATH]));
    let is_pin = |volume: &&Value| volume["persistentVolumeClaim"]["claimName"] == pin["name"];
    let mut volumes = items(&template["spec"]["volumes"]).to_vec();
    let mut paths =
        volumes.iter().filter_map(|one| one["hostPath"]["path"].as_str().map(Path::new));
    if template["metadata"]["labels"][PROJECT_LABEL] != pin["labels"][PROJECT_LABEL]
        || !paths.any(|path| path.starts_with(directory) || directory.starts_with(path))
        || volumes.iter().any(|volume| is_pin(&volume))
    {
        return;
    }
    let now = draft.now(key).unwrap_or_default();
    let present = items(&now["spec"]["template"]["spec"]["volumes"]).iter().find(is_pin).cloned();
    volumes.push(present.unwrap_or_else(
        || json!({"name": pin["name"], "persistentVolumeClaim": {"claimName": pin["name"]}}),
    ));
    set(&mut workload, "/spec/template/spec", "volumes", volumes.into());
    draft.put(key, &workload);
}

#[cfg(test)]
#[path = "pins_test.rs"]
mod tests;
