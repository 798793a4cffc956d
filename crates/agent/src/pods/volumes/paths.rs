//! Directory layout of a pod's files on the node: under the agent's data directory, or in /dev/shm
//! for memory-backed emptyDir volumes.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod};

use crate::data_dir::PODS_DIR;

/// Location of memory-backed volumes, if the node has it.
const SHM_DIR: &str = "/dev/shm";

/// Where a pod's own files are.
#[must_use]
pub fn pod_dir(data_dir: &Path, uid: &str) -> PathBuf {
    data_dir.join(PODS_DIR).join(uid)
}

pub(super) fn memory_dir(uid: &str) -> PathBuf {
    Path::new(SHM_DIR).join(format!("quorate-{uid}"))
}

pub(super) fn in_memory(empty: &EmptyDirVolumeSource) -> bool {
    empty.medium.as_deref() == Some("Memory") && Path::new(SHM_DIR).is_dir()
}

/// Where the pod's emptyDir volume of that name is.
#[must_use]
pub fn empty_dir(data_dir: &Path, pod: &Pod, name: &str) -> PathBuf {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let empty = volumes.find(|volume| volume.name == name).and_then(|v| v.empty_dir.as_ref());
    if empty.is_some_and(in_memory) {
        return memory_dir(uid).join(name);
    }
    pod_dir(data_dir, uid).join("volumes").join(name)
}
