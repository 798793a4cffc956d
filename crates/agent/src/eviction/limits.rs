//! Storage limits, as pure functions: emptyDir `sizeLimit`, and the `ephemeral-storage` limits of
//! containers and pods.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quorate_objects::{pod, quantity};

use crate::resources::storage::PodStorage;

fn bytes(limit: &Quantity) -> u64 {
    u64::try_from(quantity::bytes(limit)).unwrap_or(0)
}

/// Names and limits of the emptyDir volumes that have one. Zero means no limit.
fn volume_limits(object: &Pod) -> impl Iterator<Item = (&str, &Quantity)> {
    let volumes = object.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        let limit = volume.empty_dir.as_ref()?.size_limit.as_ref()?;
        (bytes(limit) > 0).then_some((volume.name.as_str(), limit))
    })
}

fn container_limit(container: &Container) -> Option<&Quantity> {
    let limit = container.resources.as_ref()?.limits.as_ref()?.get("ephemeral-storage")?;
    (bytes(limit) > 0).then_some(limit)
}

/// The sum of the limits of the containers that run at the same time; 0 if none has one.
fn pod_limit(spec: &PodSpec) -> u64 {
    pod::peak(spec, |container| container_limit(container).map_or(0, bytes), u64::saturating_add)
}

pub(super) fn has_volume_limit(object: &Pod) -> bool {
    volume_limits(object).next().is_some()
}

pub(super) fn has_ephemeral_limit(object: &Pod) -> bool {
    object.spec.as_ref().is_some_and(|spec| pod_limit(spec) > 0)
}

/// Bytes in the pod's directory. Memory-backed emptyDirs are measured too where the agent could not
/// mount a tmpfs, but they are not ephemeral storage.
pub(super) fn directory_bytes(object: &Pod, storage: &PodStorage) -> u64 {
    let volumes = object.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter(|v| v.empty_dir.as_ref().is_some_and(|dir| dir.medium.as_deref() != Some("Memory")))
        .filter_map(|volume| storage.volumes.get(&volume.name))
        .fold(storage.other, |sum, bytes| sum + bytes)
}

/// The eviction message, if an emptyDir volume is larger than its `sizeLimit`.
pub(super) fn volume_excess(object: &Pod, storage: &PodStorage) -> Option<String> {
    let (name, limit) = volume_limits(object).find(|(name, limit)| {
        storage.volumes.get(*name).is_some_and(|used| *used > bytes(limit))
    })?;
    Some(format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{}\". ", limit.0))
}

/// The eviction message, if a container or the whole pod exceeds its `ephemeral-storage` limit.
pub(super) fn ephemeral_excess(object: &Pod, storage: &PodStorage) -> Option<String> {
    let spec = object.spec.as_ref()?;
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        let name = &container.name;
        let used: u64 = storage.layers.get(name).into_iter().chain(storage.logs.get(name)).sum();
        if let Some(limit) = container_limit(container).filter(|limit| used > bytes(limit)) {
            return Some(format!(
                "Container {name} exceeded its local ephemeral storage limit \"{}\".",
                limit.0
            ));
        }
    }
    let containers: u64 = storage.layers.values().chain(storage.logs.values()).sum();
    let (used, limit) = (containers + directory_bytes(object, storage), pod_limit(spec));
    (limit > 0 && used > limit).then(|| {
        let limit = quantity::from_bytes(i64::try_from(limit).unwrap_or(i64::MAX)).0;
        format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}.")
    })
}

#[cfg(test)]
#[path = "limits_test.rs"]
mod tests;
