//! The service account token volume in a pod's spec. It is added before the mutating webhooks,
//! which look for it, and again afterwards for the containers that they inject.

use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Container, PodSpec, Volume, VolumeMount};
use quorate_objects::service_account::{MOUNT_PATH, PROJECTION, VOLUME_PREFIX, is_mount_path};
use quorate_objects::size::MAX_VOLUMES;
use serde_json::{Value, json};

const CONTAINER_LISTS: [&str; 2] = ["initContainers", "containers"];
const MOUNTS: &str = "volumeMounts";
const VOLUMES: &str = "volumes";
const NAME_SUFFIX_LENGTH: usize = 5;

static SOURCE: LazyLock<Value> = LazyLock::new(|| json!(&*PROJECTION));

/// Mounts the volume in each container of a new pod that has nothing at its path, unless the pod
/// opts out. Changes both the JSON and its decoded `spec`. Idempotent.
pub(super) fn add(pod: &mut Value, spec: &mut PodSpec) {
    if spec.automount_service_account_token == Some(false) {
        return remove_own(pod, spec);
    }
    let volumes = spec.volumes.as_deref().unwrap_or_default();
    let present = volumes.iter().find(|volume| volume.name.starts_with(VOLUME_PREFIX));
    let is_new = present.is_none();
    // A pod at the limit gets the volume from its agent.
    if is_new && volumes.len() >= MAX_VOLUMES {
        return;
    }
    let name = present.map_or_else(|| own_name(pod), |volume| volume.name.clone());
    let json = &mut pod["spec"];
    let mut mounted = false;
    for_each_container(json, spec, |json, container| {
        if !items(&json[MOUNTS]).iter().any(is_at_token_path)
            && let Some(mounts) = list_mut(json, MOUNTS)
        {
            mounts.push(json!({"mountPath": MOUNT_PATH, "name": name, "readOnly": true}));
            let mount = VolumeMount {
                mount_path: MOUNT_PATH.to_owned(),
                name: name.clone(),
                read_only: Some(true),
                ..VolumeMount::default()
            };
            push(&mut container.volume_mounts, mount);
            mounted = true;
        }
    });
    if mounted
        && is_new
        && let Some(volumes) = list_mut(json, VOLUMES)
    {
        let mut volume = json!({"name": name});
        volume["projected"] = (*SOURCE).clone();
        volumes.push(volume);
        let projected = Some((*PROJECTION).clone());
        push(&mut spec.volumes, Volume { name, projected, ..Volume::default() });
    }
}

/// Visits each container in both forms of a pod's spec.
fn for_each_container(
    json: &mut Value,
    spec: &mut PodSpec,
    mut visit: impl FnMut(&mut Value, &mut Container),
) {
    let decoded = [spec.init_containers.as_mut(), Some(&mut spec.containers)];
    for (list, decoded) in CONTAINER_LISTS.into_iter().zip(decoded) {
        let list = json.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for (json, container) in list.zip(decoded.into_iter().flatten()) {
            visit(json, container);
        }
    }
}

/// Appends without adding spare capacity: the items are large, and the cache may keep the pod.
fn push<T>(list: &mut Option<Vec<T>>, item: T) {
    let list = list.get_or_insert_default();
    list.reserve_exact(1);
    list.push(item);
}

fn own_name(pod: &Value) -> String {
    let uid = pod["metadata"]["uid"].as_str().unwrap_or_default();
    VOLUME_PREFIX.chars().chain(uid.chars().take(NAME_SUFFIX_LENGTH)).collect()
}

/// Undoes an earlier [`add`], for a pod that a webhook has opted out since.
fn remove_own(pod: &mut Value, spec: &mut PodSpec) {
    let name = own_name(pod);
    let remove = |parent: &mut Value, field: &str| {
        if let Some(list) = parent.get_mut(field).and_then(Value::as_array_mut) {
            list.retain(|item| item["name"] != name.as_str());
        }
    };
    remove(&mut pod["spec"], VOLUMES);
    if let Some(volumes) = &mut spec.volumes {
        volumes.retain(|volume| volume.name != name);
    }
    for_each_container(&mut pod["spec"], spec, |json, container| {
        remove(json, MOUNTS);
        if let Some(mounts) = &mut container.volume_mounts {
            mounts.retain(|mount| mount.name != name);
        }
    });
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
        let mut spec = PodSpec { containers: vec![Container::default()], ..PodSpec::default() };
        add(&mut pod, &mut spec);
        assert!(pod.to_string().contains(VOLUME_PREFIX));
        spec.automount_service_account_token = Some(false);
        add(&mut pod, &mut spec);
        assert!(!format!("{spec:?}").contains(VOLUME_PREFIX), "{spec:?}");
        assert!(!pod.to_string().contains(VOLUME_PREFIX), "{pod}");
    }
}
