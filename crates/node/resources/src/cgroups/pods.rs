//! The pod workers' interface to the cgroup tree, and the fallback for nodes that cannot have one.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_host::{blocking_io, spawn_blocking};
use quorate_objects::pod::qos_class;
use quorate_runtime::HostInfo;
use tracing::{info, warn};

use super::cgroup::{Cgroup, Limits};
use super::driver::Driver;
use super::error::CgroupError;
use super::machine::{Cgroups, MachineUsage};
use super::systemd::Systemd;
use super::tree::{Tree, TreeSettings};
use crate::qos;

enum State {
    /// The node's pods are simulated and need no cgroups.
    Disabled,
    /// The node runs containers but cannot create cgroups. Holds the reason.
    Unavailable(String),
    Enabled(Arc<Tree>),
}

pub struct PodCgroups {
    cgroups: Cgroups,
    state: State,
}

impl PodCgroups {
    /// A no-op instance for simulated pods: it creates nothing and accepts every limit.
    #[must_use]
    pub fn disabled() -> Self {
        Self { cgroups: Cgroups::default(), state: State::Disabled }
    }

    /// Creates or adopts the node's cgroup tree. On failure, logs a warning and runs without pod
    /// cgroups.
    ///
    /// # Errors
    /// If the tree cannot be created and `--cgroup-root` is set.
    pub async fn open(
        cgroups: Cgroups,
        host: &HostInfo,
        settings: TreeSettings,
    ) -> Result<Self, CgroupError> {
        let driver = if host.systemd_cgroups {
            Driver::Systemd(Systemd::system())
        } else {
            Driver::Cgroupfs
        };
        let root = cgroups.root.clone();
        let tree = if !host.local {
            Err(CgroupError::RemoteEngine)
        } else if !nix::unistd::geteuid().is_root() {
            Err(CgroupError::Unprivileged)
        } else {
            blocking_io(move || Tree::open(&root, driver, &settings)).await.map_err(CgroupError::Io)
        };
        let state = match tree {
            Ok(tree) => {
                info!(cgroup = tree.top.path(), "pods run below this cgroup");
                State::Enabled(Arc::new(tree))
            }
            Err(reason) if !cgroups.root.name().is_empty() => {
                return Err(CgroupError::UnusableRoot {
                    path: cgroups.root.path(),
                    source: Box::new(reason),
                });
            }
            Err(reason) => {
                warn!(
                    %reason,
                    "running without pod cgroups: pid limits and reservations are not enforced, and \
                     pods whose containers share a pod-level limit do not start"
                );
                State::Unavailable(reason.to_string())
            }
        };
        Ok(Self { cgroups, state })
    }

    fn tree(&self) -> Option<&Arc<Tree>> {
        match &self.state {
            State::Enabled(tree) => Some(tree),
            State::Disabled | State::Unavailable(_) => None,
        }
    }

    /// Creates the pod's cgroup or updates its limits, and returns the `cgroup_parent` of its
    /// containers. Does no I/O when nothing has changed.
    ///
    /// # Errors
    /// If one of the pod's limits cannot be enforced.
    pub async fn ensure(&self, pod: &Pod) -> Result<Option<String>, CgroupError> {
        let tree = match &self.state {
            State::Enabled(tree) => Arc::clone(tree),
            State::Disabled => return Ok(None),
            State::Unavailable(reason) => {
                let Some(resource) = qos::limit_that_needs_pod_cgroup(pod) else { return Ok(None) };
                return Err(CgroupError::NeedsPodCgroup {
                    resource: resource.to_owned(),
                    reason: reason.to_owned(),
                });
            }
        };
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let resources = qos::pod_resources(pod);
        let limits = Limits {
            cpu_shares: resources.cpu.shares.unwrap_or(qos::MIN_SHARES),
            cpu_quota: resources.cpu.quota,
            memory: resources.memory_limit,
            pids: tree.pod_pids,
        };
        if let Some(name) = tree.up_to_date(&uid, limits) {
            return Ok(Some(name));
        }
        let class = pod.spec.as_ref().map_or("BestEffort", qos_class);
        let name = blocking_io(move || tree.ensure(&uid, class, limits)).await;
        name.map(Some).map_err(|source| CgroupError::SetUp { source })
    }

    /// Removes the cgroup of a pod whose containers have exited or been removed.
    pub async fn remove(&self, uid: &str) {
        let Some(tree) = self.tree().filter(|tree| tree.pod(uid).is_some()) else { return };
        let (tree, uid) = (Arc::clone(tree), uid.to_owned());
        if let Err(error) = spawn_blocking(move || tree.remove(&uid)).await {
            warn!(%error, "failed to remove a pod's cgroup");
        }
    }

    /// Whether the machine has cgroup v2.
    #[must_use]
    pub fn is_unified(&self) -> bool {
        self.cgroups.root.is_unified()
    }

    /// The cgroup of a pod, including one that an earlier agent created.
    #[must_use]
    pub fn pod(&self, uid: &str) -> Option<Cgroup> {
        self.tree()?.pod(uid)
    }

    /// The directory of a pod's cgroup, in a hierarchy that lists all of its processes.
    #[must_use]
    pub fn pod_dir(&self, uid: &str) -> Option<std::path::PathBuf> {
        Some(self.pod(uid)?.dir("memory"))
    }

    /// Kills sandboxes that the engine is waiting to stop and whose pod has no other process left.
    pub async fn release_sandboxes(&self) {
        let Some(pods) = self.tree().map(|tree| tree.pods()) else { return };
        let _ = spawn_blocking(move || pods.iter().for_each(super::sandboxes::release)).await;
    }

    /// The parent cgroup of all pods. Its memory limit excludes the reserved memory.
    #[must_use]
    pub fn all_pods(&self) -> Option<Cgroup> {
        self.tree().map(|tree| tree.top.clone())
    }

    /// Usage of the machine, or of `--cgroup-root` for resources that it limits. Does blocking I/O.
    #[must_use]
    pub fn machine_usage(&self) -> MachineUsage {
        self.cgroups.usage()
    }
}

#[cfg(test)]
#[path = "pods_test.rs"]
mod tests;
