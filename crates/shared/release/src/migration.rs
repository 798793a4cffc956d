//! Whether an update of a service may migrate its data, so that its earlier version could not read it.

use quorate_objects::compose::{COPY_SUB_PATH, IMAGE_ID_ANNOTATION};
use serde_json::{Value, json};

use crate::object::{annotation, key, kind_of, list, text};

/// The fields of a container that decide which program runs, and as whom.
const PROGRAM: [&str; 6] =
    ["image", "command", "args", "workingDir", "lifecycle", "securityContext"];

/// Whether two manifests of a workload differ in their image, command, configs or mounts.
pub fn may_migrate(old: &Value, new: &Value) -> bool {
    key(old) != key(new) || essence(old).zip(essence(new)).is_none_or(|(old, new)| old != new)
}

/// What acts on the data; none if the manifest is invalid.
fn essence(workload: &Value) -> Option<Value> {
    // After `rollout undo`, a captured manifest has the defaults of a stored object.
    let mut complete = workload.clone();
    kind_of(workload)?.default(&mut complete).ok()?;
    let template = &complete["spec"]["template"];
    let pod = &template["spec"];
    let containers = list(pod, "/initContainers").iter().chain(list(pod, "/containers"));
    let describe = |one: &Value| json!([PROGRAM.map(|field| &one[field]), mounts(one, pod)]);
    let containers: Vec<Value> = containers.map(describe).collect();
    Some(json!([annotation(template, IMAGE_ID_ANNOTATION), pod["securityContext"], containers]))
}

/// A container's mounts with their volumes, except those of `secrets`.
fn mounts(container: &Value, pod: &Value) -> Vec<Value> {
    // Volumes are numbered, so a new secret renames those after it.
    let unnamed = |value: &Value| {
        let mut fields = value.as_object().cloned().unwrap_or_default();
        fields.remove("name");
        fields
    };
    let describe = |mount: &Value| {
        let volume = list(pod, "/volumes").iter().find(|one| one["name"] == mount["name"])?;
        // The copy of a private bind mount travels in a Secret too.
        let is_secret = volume["secret"].is_object() && text(mount, "/subPath") != COPY_SUB_PATH;
        (!is_secret).then(|| json!([unnamed(mount), unnamed(volume)]))
    };
    list(container, "/volumeMounts").iter().filter_map(describe).collect()
}

#[cfg(test)]
#[path = "migration_test.rs"]
mod tests;
