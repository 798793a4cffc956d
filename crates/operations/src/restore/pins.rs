//! Restore rules for Compose's pins, the PVCs that hold a service on the node of its bind-mounted
//! directory. A restore does not move the directory, so the pins stay as they are.

use std::path::Path;

use bytes::Bytes;
use serde_json::{Value, json};

use super::draft::{Draft, items};
use super::merge::{is_deleting, set, text};
use super::scope::{self, CLAIMS, DEPLOYMENTS, JOBS, REPLICA_SETS, STATEFUL_SETS};

/// Annotation of a pin: the directory's path.
const PINNED_PATH: &str = "compose.quorate.dev/pinned-path";
const PROJECT: &str = "compose.quorate.dev/project";

pub(super) fn keep(draft: &mut Draft<'_>) {
    let pin = |key: &Bytes, draft: &Draft<'_>| {
        let claim = draft.now(key).filter(|claim| !is_deleting(claim))?;
        claim["metadata"]["annotations"][PINNED_PATH].is_string().then_some(claim)
    };
    for key in draft.changed(CLAIMS) {
        if pin(&key, draft).is_some() {
            draft.keep(&key);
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
    if template["metadata"]["labels"][PROJECT] != pin["labels"][PROJECT]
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
