//! Resource limits that the node ignores because it lacks their cgroup controller. The controllers
//! "memory" and "cpu" have the names of their resources. No I/O.

use k8s_openapi::api::core::v1::{PodStatus, ResourceRequirements};
use quorate_runtime::{HostInfo, Resources};

/// The Warning Event's message, if the container has a limit that the node cannot enforce.
pub fn warning(host: &HostInfo, resources: &Resources) -> Option<String> {
    let limits = [("memory", resources.memory_limit), ("cpu", resources.cpu.quota)];
    let ignored = limits
        .into_iter()
        .any(|(name, limit)| limit.is_some() && host.missing_controllers.contains(&name));
    if ignored { host.unenforced_limits() } else { None }
}

/// Removes unenforced limits from a status, which shows only the limits in force.
pub fn hide(host: &HostInfo, status: &mut PodStatus) {
    if host.missing_controllers.is_empty() {
        return;
    }
    let both = [&mut status.init_container_statuses, &mut status.container_statuses];
    let containers = both.into_iter().flatten().flatten().map(|shown| &mut shown.resources);
    for resources in containers.chain([&mut status.resources]).flatten() {
        let mut limits = resources.limits.take().unwrap_or_default();
        limits.retain(|name, _| !host.missing_controllers.contains(&name.as_str()));
        resources.limits = (!limits.is_empty()).then_some(limits);
    }
}

/// Reverses [`hide`]: adds the spec's unenforced limits to the resources from a status. Otherwise a
/// restarted agent would mistake the difference for a resize.
pub fn restore(
    host: &HostInfo,
    mut shown: ResourceRequirements,
    spec: Option<&ResourceRequirements>,
) -> ResourceRequirements {
    for name in host.missing_controllers.iter().copied() {
        if let Some(limit) = spec.and_then(|spec| spec.limits.as_ref()?.get(name)) {
            shown.limits.get_or_insert_default().insert(name.to_owned(), limit.clone());
        }
    }
    shown
}

#[cfg(test)]
#[path = "unenforced_test.rs"]
mod tests;
