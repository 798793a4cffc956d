//! Directory layout of a pod's files on the node. Secrets, tokens and all mounts that the agent
//! makes are in the agent's memory directory, except some subPaths of CSI volumes. Everything else
//! is in the data directory, which thus contains no mounts.

use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use quorate_node_fs::{create_memory_dir, memory_dir};

use crate::data_dir::PODS_DIR;

/// Subdirectory of a pod's data and memory directories, with one directory per volume.
pub(super) const VOLUMES_DIR: &str = "volumes";
/// Subdirectory of a pod's memory directory for mount points, named `VOLUME` for a tmpfs and
/// `CONTAINER.INDEX` for a subPath.
pub(super) const MOUNTS_DIR: &str = "mounts";

#[must_use]
pub fn pod_dir(data_dir: &Path, uid: &str) -> PathBuf {
    data_dir.join(PODS_DIR).join(uid)
}

pub(super) fn uid_of(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

pub(super) fn on_disk(data_dir: &Path, uid: &str, volume: &str) -> PathBuf {
    pod_dir(data_dir, uid).join(VOLUMES_DIR).join(volume)
}

/// A marker that the pod has had everything needed to start a container at least once. It survives
/// a reboot.
pub(super) fn start_marker(data_dir: &Path, uid: &str) -> PathBuf {
    pod_dir(data_dir, uid).join("started")
}

/// The pod's part of the memory directory, if the agent has one.
pub(super) fn pod_memory(data_dir: &Path, uid: &str) -> Option<PathBuf> {
    memory_dir(data_dir).map(|memory| pod_dir(&memory, uid))
}

/// [`pod_memory`], creating the agent's memory directory if necessary.
pub(super) fn create_pod_memory(data_dir: &Path, uid: &str) -> io::Result<PathBuf> {
    create_memory_dir(data_dir).map(|memory| pod_dir(&memory, uid))
}

/// Holds memory-backed emptyDirs that have no tmpfs of their own: those of an agent that cannot mount,
/// and those of earlier releases.
pub(super) fn shared_memory(uid: &str) -> PathBuf {
    PathBuf::from(format!("/dev/shm/quorate-{uid}"))
}
