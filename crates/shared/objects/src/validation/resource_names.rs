//! Classes of resource names in ResourceQuotas and LimitRanges.

use crate::validation::names::{self, Check};

/// Resources of pods that a scoped quota may limit.
pub(crate) const COMPUTE: [&str; 6] =
    ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];
const STORAGE: [&str; 4] = [
    "ephemeral-storage",
    "limits.ephemeral-storage",
    "requests.ephemeral-storage",
    "requests.storage",
];
const COUNTS: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

/// Whether a quota may name it without a domain.
pub(crate) fn is_standard(name: &str) -> bool {
    name.strip_prefix("requests.").unwrap_or(name).starts_with("hugepages-")
        || COMPUTE.contains(&name)
        || STORAGE.contains(&name)
        || COUNTS.contains(&name)
}

fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether its amounts are whole numbers.
pub(crate) fn is_integer(name: &str) -> bool {
    COUNTS.contains(&name) || !(is_native(name) || name.starts_with("requests."))
}

/// Whether a container's limit may exceed its request.
pub(crate) fn can_overcommit(name: &str) -> bool {
    is_native(name) && !name.starts_with("hugepages-")
}

/// A resource of any kind of object.
pub(crate) fn any(name: &str) -> Check {
    names::label_key(name)?;
    if name.contains('/') || name == "storage" || is_standard(name) {
        return Ok(());
    }
    Err("must be a standard resource type or fully qualified".into())
}

/// A resource of a container.
pub(crate) fn of_container(name: &str) -> Check {
    names::label_key(name)?;
    let standard =
        matches!(name, "cpu" | "ephemeral-storage" | "memory") || name.starts_with("hugepages-");
    if !standard && !name.contains('/') {
        return Err("must be a standard resource for containers".into());
    }
    if !is_native(name) && name.starts_with("requests.") {
        return Err("an extended resource must not start with 'requests.'".into());
    }
    Ok(())
}
