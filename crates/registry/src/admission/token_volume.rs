//! The service account token volume in a pod's spec. It is added before the mutating webhooks,
//! which look for it, and again afterwards for the containers that they inject.

use std::sync::LazyLock;

use quorate_objects::service_account::{MOUNT_PATH, PROJECTION, VOLUME_PREFIX, is_mount_path};
use quorate_objects::size::MAX_VOLUMES;
use serde_json::{Value, json};

const CONTAINER_LISTS: [&str; 2] = ["initContainers", "containers"];
const MOUNTS: &str = "volumeMounts";
const VOLUMES: &str = "volumes";
const NAME_SUFFIX_LENGTH: usize = 5;

static SOURCE: LazyLock<Value> = LazyLock::new(|| json!(&*PROJECTION));

/// Mounts the volume in each container of a new pod that has nothing at its path, unless the pod
/// opts out. Idempotent. Fields of the wrong type are left for validation to report.
pub(super) fn add(pod: &mut Value) {
    let spec = &pod["spec"];
    if spec["automountServiceAccountToken"] == false {
        return remove_own(pod);
    }
    let present = items(&spec[VOLUMES]).iter().find(|volume| has_token_name(volume));
    // A pod at the limit gets the volume from its agent.
    let full = present.is_none() && items(&spec[VOLUMES]).len() >= MAX_VOLUMES;
    if full {
        return;
    }
    let is_new = present.is_none();
    let name = match present.and_then(|volume| volume["name"].as_str()) {
        Some(name) => name.to_owned(),
        None => own_name(pod),
    };
    let Some(spec) = pod.get_mut("spec") else { return };
    let mut mounted = false;
    for list in CONTAINER_LISTS {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(mounts) = list_mut(container, MOUNTS) else { continue };
            if !mounts.iter().any(is_at_token_path) {
                mounts.push(json!({"mountPath": MOUNT_PATH, "name": name, "readOnly": true}));
                mounted = true;
            }
        }
    }
    if mounted
        && is_new
        && let Some(volumes) = list_mut(spec, VOLUMES)
    {
        let mut volume = json!({"name": name});
        volume["projected"] = (*SOURCE).clone();
        volumes.push(volume);
    }
}

fn own_name(pod: &Value) -> String {
    let uid = pod["metadata"]["uid"].as_str().unwrap_or_default();
    VOLUME_PREFIX.chars().chain(uid.chars().take(NAME_SUFFIX_LENGTH)).collect()
}

/// Undoes an earlier [`add`], for a pod that a webhook has opted out since.
fn remove_own(pod: &mut Value) {
    let name = own_name(pod);
    let remove = |parent: &mut Value, field: &str| {
        if let Some(list) = parent.get_mut(field).and_then(Value::as_array_mut) {
            list.retain(|item| item["name"] != name.as_str());
        }
    };
    let Some(spec) = pod.get_mut("spec") else { return };
    remove(spec, VOLUMES);
    for list in CONTAINER_LISTS {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            remove(container, MOUNTS);
        }
    }
}

/// Restores the volume and its mounts in an update that drops or moves them. A client's manifest
/// does not list them, and the update would be refused as a change of the spec.
pub(crate) fn keep(new: &mut Value, old: &Value) {
    let (Some(new), old) = (new.get_mut("spec"), &old["spec"]) else { return };
    restore(new, old, VOLUMES, "name", has_token_name);
    for list in CONTAINER_LISTS {
        let containers = new.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for (new, old) in containers.zip(items(&old[list])) {
            let is_ours = |mount: &Value| has_token_name(mount) && is_at_token_path(mount);
            restore(new, old, MOUNTS, "mountPath", is_ours);
        }
    }
}

/// Gives the item of the list `old[field]` that `is_ours` the same position in `new[field]`. An item
/// with its `key` is moved there as it is, so that a change to it is still refused.
fn restore(new: &mut Value, old: &Value, field: &str, key: &str, is_ours: impl Fn(&Value) -> bool) {
    let stored = items(&old[field]);
    let Some(index) = stored.iter().position(is_ours) else { return };
    let Some(list) = list_mut(new, field) else { return };
    let item = match list.iter().position(|item| item[key] == stored[index][key]) {
        Some(found) => list.remove(found),
        None => stored[index].clone(),
    };
    list.insert(index.min(list.len()), item);
}

fn has_token_name(item: &Value) -> bool {
    item["name"].as_str().is_some_and(|name| name.starts_with(VOLUME_PREFIX))
}

fn is_at_token_path(mount: &Value) -> bool {
    mount["mountPath"].as_str().is_some_and(is_mount_path)
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The list `parent[field]`, which is created if it is missing; `None` if a type is wrong.
fn list_mut<'a>(parent: &'a mut Value, field: &str) -> Option<&'a mut Vec<Value>> {
    let list = parent.as_object_mut()?.entry(field).or_insert(Value::Null);
    if list.is_null() {
        *list = Value::Array(Vec::new());
    }
    list.as_array_mut()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_can_opt_a_pod_out() {
        let mut pod = json!({"metadata": {"uid": "12345678"}, "spec": {"containers": [{}]}});
        add(&mut pod);
        assert!(pod.to_string().contains(VOLUME_PREFIX));
        pod["spec"]["automountServiceAccountToken"] = false.into();
        add(&mut pod);
        assert!(!pod.to_string().contains(VOLUME_PREFIX), "{pod}");
    }
}
