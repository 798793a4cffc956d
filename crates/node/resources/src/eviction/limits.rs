//! Storage limits, as pure functions: emptyDir `sizeLimit`, and the `ephemeral-storage` limits of
//! containers and pods.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quorate_objects::{pod, quantity};

use crate::storage::PodStorage;

fn bytes(limit: &Quantity) -> u64 {
    u64::try_from(quantity::bytes(limit)).unwrap_or(0)
}

/// Name and `sizeLimit` of each emptyDir volume that has a limit. Zero means no limit.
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

/// The pod's `ephemeral-storage` limit: the peak sum over containers that run concurrently, or 0 if
/// none has a limit.
fn pod_limit(spec: &PodSpec) -> u64 {
    pod::peak(spec, |container| container_limit(container).map_or(0, bytes), u64::saturating_add)
}

pub fn has_volume_limit(object: &Pod) -> bool {
    volume_limits(object).next().is_some()
}

pub fn has_ephemeral_limit(object: &Pod) -> bool {
    object.spec.as_ref().is_some_and(|spec| pod_limit(spec) > 0)
}

/// Ephemeral storage used in the pod's directory. Excludes memory-backed emptyDirs, which appear in
/// the measurement if the agent could not mount a tmpfs.
pub fn directory_bytes(object: &Pod, storage: &PodStorage) -> u64 {
    let volumes = object.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes
        .filter(|v| v.empty_dir.as_ref().is_some_and(|dir| dir.medium.as_deref() != Some("Memory")))
        .filter_map(|volume| storage.volumes.get(&volume.name))
        .fold(storage.other, |sum, bytes| sum + bytes)
}

/// The eviction message, if an emptyDir volume is larger than its `sizeLimit`.
pub fn volume_excess(object: &Pod, storage: &PodStorage) -> Option<String> {
    let (name, limit) = volume_limits(object).find(|(name, limit)| {
        storage.volumes.get(*name).is_some_and(|used| *used > bytes(limit))
    })?;
    Some(format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{}\". ", limit.0))
}

/// The eviction message, if a container or the whole pod exceeds its `ephemeral-storage` limit.
pub fn ephemeral_excess(object: &Pod, storage: &PodStorage) -> Option<String> {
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
