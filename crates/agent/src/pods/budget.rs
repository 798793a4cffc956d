//! Size budgets for what the agent derives from a pod. References let a small pod describe a huge
//! environment or volume, so each part is charged before it is built.

use std::cell::Cell;

use k8s_openapi::api::core::v1::{Container, PodSpec};
use quorate_objects::size::{MAX_CONTAINERS, MAX_VOLUMES};

/// A limit that a pod exceeds.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
pub enum BudgetError {
    #[error("the pod has {count} {field}, but the limit is {limit}; split the pod")]
    Count { count: usize, field: &'static str, limit: usize },
    #[error(
        "env, envFrom, command or args expand to more than 8 MiB; pass large values \
         in a volume"
    )]
    Environment,
    #[error(
        "the pod's ConfigMap, Secret and downward API files exceed 32 MiB; put large \
         files in an image or a PVC"
    )]
    VolumeFiles,
}

/// Limits the number of containers, volumes, mounts and host ports. Each costs the node a process,
/// directory or mount outside the pod's resource limits. Masters of earlier releases accepted pods
/// over these limits.
///
/// # Errors
/// If a count exceeds its limit. The message names the field, the limit and the remedy.
pub fn check_counts(spec: &PodSpec) -> Result<(), BudgetError> {
    let containers = || spec.init_containers.iter().flatten().chain(&spec.containers);
    let mounts = |container: &Container| container.volume_mounts.as_ref().map_or(0, Vec::len);
    let ports = containers().flat_map(|container| container.ports.iter().flatten());
    let published =
        ports.filter(|port| spec.host_network != Some(true) && port.host_port > Some(0));
    let counts = [
        ("containers and initContainers", containers().count(), MAX_CONTAINERS),
        ("volumes", spec.volumes.as_ref().map_or(0, Vec::len), MAX_VOLUMES),
        ("volumeMounts", containers().map(mounts).sum(), 4096),
        ("hostPorts", published.count(), 4096),
    ];
    match counts.into_iter().find(|(_, count, limit)| count > limit) {
        Some((field, count, limit)) => Err(BudgetError::Count { count, field, limit }),
        None => Ok(()),
    }
}

/// The remaining size budget, in bytes.
pub struct Budget {
    left: Cell<usize>,
    exceeded: BudgetError,
}

impl Budget {
    /// The budget for a container's environment variables, or for its command and arguments. Linux
    /// cannot start a process with more than 6 MiB of them.
    #[must_use]
    pub fn environment() -> Self {
        Self { left: Cell::new(8 << 20), exceeded: BudgetError::Environment }
    }

    /// The budget for the files of all of a pod's ConfigMap, Secret, downward API and projected
    /// volumes.
    #[must_use]
    pub fn volume_files() -> Self {
        Self { left: Cell::new(32 << 20), exceeded: BudgetError::VolumeFiles }
    }

    /// # Errors
    /// If the budget is exceeded. The message names the limit and the remedy.
    pub fn charge(&self, bytes: usize) -> Result<(), BudgetError> {
        self.left.set(self.left.get().checked_sub(bytes).ok_or(self.exceeded)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_too_many_containers() {
        let spec =
            |count| PodSpec { containers: vec![Container::default(); count], ..PodSpec::default() };
        assert_eq!(check_counts(&spec(256)), Ok(()));
        assert!(check_counts(&spec(257)).unwrap_err().to_string().contains("257 containers"));
    }
}
