//! Pod annotations for what Docker offers and a pod spec cannot express: devices, a host name that
//! differs by replica, and the owner of a volume's files.
//!
//! They cannot change once the pod exists, and each needs a [`Feature`] of the node.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;

use super::node_features::Feature;
use super::volume_access::{HOST_TOOLS, check_tools};
use super::{annotation, fencing};

/// With a container's name, the annotation that holds its [`Devices`] as JSON.
pub const DEVICES_PREFIX: &str = "devices.quorate.dev/";
/// The pod's host name, in which `$(node)`, `$(pod)`, `$(uid)` and `$(slot)` are replaced.
pub const HOSTNAME: &str = "quorate.dev/hostname";
/// The owners of the files in ConfigMap, Secret, downward API and projected volumes, as
/// `VOLUME=UID:GID,...`.
pub const VOLUME_OWNERS: &str = "quorate.dev/volume-owners";
/// If "true", the volumes of the pod's images outlast it, so that PVs can adopt them.
pub const KEEP_IMAGE_VOLUMES: &str = "quorate.dev/keep-image-volumes";
/// The replica's number, from 1. If a template has it, the ReplicaSet controller sets its value.
pub const SLOT: &str = "quorate.dev/slot";

/// A pod with devices must list this directory as a hostPath volume. Policy engines do not
/// know the annotation, but they do restrict such volumes.
const DEVICE_DIRECTORY: &str = "/dev";
const MAX_DEVICES: usize = 64;
const HOSTNAME_VARIABLES: [&str; 4] = ["$(node)", "$(pod)", "$(uid)", "$(slot)"];
const MAX_HOSTNAME_TEMPLATE_BYTES: usize = 253;

/// The devices of one container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Devices {
    /// As `docker run --device`.
    pub paths: Vec<DevicePath>,
    /// As `docker run --gpus`.
    pub requests: Vec<DeviceRequest>,
}

/// A device file of the node, or a directory of them.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DevicePath {
    /// The path on the node.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Any of `r`, `w` and `m`.
    pub permissions: String,
}

/// Devices that one of Docker's device drivers provides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeviceRequest {
    /// Such as `nvidia` or `cdi`. If it is empty, Docker chooses by `capabilities`.
    pub driver: String,
    /// How many; -1 means all.
    pub count: i64,
    /// Which ones, in place of `count`.
    pub ids: Vec<String>,
    /// What the driver must offer, such as `gpu`.
    pub capabilities: Vec<String>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
}

/// The user and group of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

/// Whether the annotation `key` is fixed at the pod's creation, like the fields that it extends.
pub(crate) fn is_immutable(key: &str) -> bool {
    [fencing::ANNOTATION, HOSTNAME, HOST_TOOLS, VOLUME_OWNERS].contains(&key)
        || key.starts_with(DEVICES_PREFIX)
}

/// The feature that a node needs in order to honour the annotation `key`.
#[must_use]
pub fn feature_of(key: &str) -> Option<Feature> {
    (key == fencing::ANNOTATION).then_some(Feature::Fencing)
}

/// The features that the pod's node needs.
#[must_use]
pub fn required_features(pod: &Pod) -> Vec<Feature> {
    let keys = pod.metadata.annotations.iter().flat_map(BTreeMap::keys);
    keys.filter_map(|key| feature_of(key)).collect()
}

/// Validates an annotation of a pod or a pod template. Those of other modules pass.
///
/// # Errors
/// What is wrong with the value.
pub fn check(key: &str, value: &str, spec: &PodSpec) -> Result<(), String> {
    if let Some(container) = key.strip_prefix(DEVICES_PREFIX) {
        return parse_devices(value, container, spec).map(drop);
    }
    match key {
        fencing::ANNOTATION => fencing::parse(value).map(drop),
        HOSTNAME => check_hostname(value, spec),
        HOST_TOOLS => check_tools(value, spec),
        VOLUME_OWNERS => check_owners(value, spec),
        _ => Ok(()),
    }
}

/// The devices of a container.
///
/// # Errors
/// If its annotation is invalid, as it may be in a stored pod.
pub fn devices(pod: &Pod, container: &str) -> Result<Devices, String> {
    let key = format!("{DEVICES_PREFIX}{container}");
    let (Some(text), Some(spec)) = (annotation(&pod.metadata, &key), &pod.spec) else {
        return Ok(Devices::default());
    };
    parse_devices(text, container, spec).map_err(|error| format!("annotation {key}: {error}"))
}

fn parse_devices(text: &str, container: &str, spec: &PodSpec) -> Result<Devices, String> {
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    if !containers.any(|one| one.name == container) {
        return Err("container not found".to_owned());
    }
    let mut host_paths = spec.volumes.iter().flatten().filter_map(|one| one.host_path.as_ref());
    if !host_paths.any(|host| host.path == DEVICE_DIRECTORY) {
        return Err(format!(
            "the pod must have a hostPath volume of {DEVICE_DIRECTORY}, which it need not mount"
        ));
    }
    let devices: Devices = serde_json::from_str(text)
        .map_err(|error| format!("must be a JSON object with paths or requests: {error}"))?;
    if devices.paths.len() + devices.requests.len() > MAX_DEVICES {
        return Err(format!("must have at most {MAX_DEVICES} paths and requests"));
    }
    for DevicePath { source, target, permissions } in &devices.paths {
        let below = source.strip_prefix(DEVICE_DIRECTORY).is_some_and(|rest| rest.starts_with('/'));
        if !below || source.split('/').any(|part| part == "..") {
            return Err(format!("a source must be below {DEVICE_DIRECTORY}"));
        }
        if !target.starts_with('/') {
            return Err("a target must be an absolute path".to_owned());
        }
        if permissions.is_empty() || !permissions.chars().all(|c| "rwm".contains(c)) {
            return Err("permissions must consist of r, w and m".to_owned());
        }
    }
    for request in &devices.requests {
        if request.count < -1 || (request.count == 0) == request.ids.is_empty() {
            return Err("a request must have either ids or a count, which is -1 for all".to_owned());
        }
    }
    Ok(devices)
}

fn fill_in(template: &str, values: [&str; 4]) -> String {
    let pairs = HOSTNAME_VARIABLES.into_iter().zip(values);
    pairs.fold(template.to_owned(), |text, (variable, value)| text.replace(variable, value))
}

fn check_hostname(template: &str, spec: &PodSpec) -> Result<(), String> {
    if spec.host_network == Some(true) {
        return Err("a pod with hostNetwork has the host name of its node".to_owned());
    }
    let sample = fill_in(template, ["a"; 4]);
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if (1..=MAX_HOSTNAME_TEMPLATE_BYTES).contains(&template.len()) && sample.chars().all(allowed) {
        return Ok(());
    }
    Err(format!(
        "must be at most {MAX_HOSTNAME_TEMPLATE_BYTES} characters of letters, digits, '-', '_', '.' \
         and the variables {}",
        HOSTNAME_VARIABLES.join(", ")
    ))
}

/// The host name that the pod's annotation gives it.
#[must_use]
pub fn hostname(pod: &Pod) -> Option<String> {
    let template = annotation(&pod.metadata, HOSTNAME)?;
    let slot = slot(&pod.metadata).unwrap_or(1).to_string();
    let node = super::pod::node_name(pod).unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    Some(fill_in(template, [node, name, uid, &slot]))
}

/// The pod's slot.
#[must_use]
pub fn slot(meta: &ObjectMeta) -> Option<u32> {
    annotation(meta, SLOT)?.parse().ok()
}

fn parse_owner(entry: &str) -> Option<(&str, Owner)> {
    // The range of `runAsUser`. It leaves out -1, which `chown` takes for "unchanged".
    let id = |text: &str| text.parse::<i32>().ok().and_then(|id| u32::try_from(id).ok());
    let (volume, ids) = entry.trim().split_once('=')?;
    let (user, group) = ids.split_once(':')?;
    Some((volume, Owner { user: id(user)?, group: id(group)? }))
}

fn check_owners(text: &str, spec: &PodSpec) -> Result<(), String> {
    let with_files = spec.volumes.iter().flatten().filter(|one| {
        one.config_map.is_some()
            || one.secret.is_some()
            || one.downward_api.is_some()
            || one.projected.is_some()
    });
    let mut unlisted: BTreeSet<&str> = with_files.map(|one| one.name.as_str()).collect();
    for entry in text.split(',') {
        let (volume, _) = parse_owner(entry).ok_or("must be a list of VOLUME=UID:GID")?;
        if !unlisted.remove(volume) {
            return Err("must name only configMap, secret, downwardAPI and projected volumes of \
                        the pod, each once"
                .to_owned());
        }
    }
    Ok(())
}

/// The owner of the files in one of the pod's volumes.
#[must_use]
pub fn volume_owner(pod: &Pod, volume: &str) -> Option<Owner> {
    let mut entries = annotation(&pod.metadata, VOLUME_OWNERS)?.split(',').filter_map(parse_owner);
    entries.find(|(name, _)| *name == volume).map(|(_, owner)| owner)
}

#[cfg(test)]
#[path = "pod_extensions_test.rs"]
mod tests;
