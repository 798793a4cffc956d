//! emptyDir volumes: a directory on disk, or a tmpfs with a size limit.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, EmptyDirVolumeSource, Pod, ResourceRequirements};
use quorate_node_fs::{is_own_dir, make_private};
use quorate_objects::quantity;

use super::paths::{self, MOUNTS_DIR, uid_of};
use super::{disk, mount_points, mounts, volumes_of};

/// World-writable, as in Kubernetes.
const DEFAULT_MODE: u32 = 0o777;
/// Kubernetes keeps the sticky bit that a new tmpfs has.
const DEFAULT_MEMORY_MODE: u32 = 0o1777;

fn in_memory(source: &EmptyDirVolumeSource) -> bool {
    source.medium.as_deref() == Some("Memory")
}

/// The directory of a memory-backed emptyDir that exists without a tmpfs of its own.
fn without_tmpfs(pod: &Pod, name: &str) -> Option<PathBuf> {
    let shared = paths::shared_memory(uid_of(pod));
    Some(shared.join(name)).filter(|place| is_own_dir(&shared) && place.is_dir())
}

/// The emptyDirs whose size has to be measured, by name: those on disk, and memory-backed ones whose
/// `sizeLimit` no tmpfs enforces.
#[must_use]
pub fn disk_volumes(data_dir: &Path, pod: &Pod) -> Vec<(String, PathBuf)> {
    let measured = volumes_of(pod).filter_map(|volume| {
        let source = volume.empty_dir.as_ref()?;
        let place = if in_memory(source) {
            source.size_limit.as_ref().and_then(|_| without_tmpfs(pod, &volume.name))?
        } else {
            paths::on_disk(data_dir, uid_of(pod), &volume.name)
        };
        Some((volume.name.clone(), place))
    });
    measured.collect()
}

/// Creates the volume unless it exists. `node_memory` is the node's allocatable memory.
pub(super) fn create(
    data_dir: &Path,
    pod: &Pod,
    name: &str,
    source: &EmptyDirVolumeSource,
    node_memory: i64,
) -> io::Result<PathBuf> {
    let uid = uid_of(pod);
    let default = if in_memory(source) { DEFAULT_MEMORY_MODE } else { DEFAULT_MODE };
    let mode = source.mode.map_or(default, i32::unsigned_abs);
    if !in_memory(source) {
        return directory(pod, paths::on_disk(data_dir, uid, name), mode);
    }
    if let Some(place) = without_tmpfs(pod, name) {
        return Ok(place);
    }
    let mut options = match disk::fs_group(pod) {
        Some(group) => format!("mode={:o},gid={group}", mode | disk::GROUP_DIR_MODE),
        None => format!("mode={mode:o}"),
    };
    let limits = [source.size_limit.as_ref().map(quantity::bytes), memory_limit(pod)];
    let limits = limits.into_iter().flatten().chain([node_memory]);
    if let Some(size) = limits.filter(|bytes| *bytes > 0).min() {
        options.push_str(&format!(",size={size}"));
    }
    let target = paths::create_pod_memory(data_dir, uid)?.join(MOUNTS_DIR).join(name);
    if mount_points::tmpfs(&target, &options)? {
        return Ok(target);
    }
    let shared = paths::shared_memory(uid);
    make_private(&shared)?;
    directory(pod, shared.join(name), mode)
}

fn directory(pod: &Pod, place: PathBuf, mode: u32) -> io::Result<PathBuf> {
    if !place.is_dir() {
        fs::create_dir_all(&place)?;
        fs::set_permissions(&place, fs::Permissions::from_mode(mode))?;
        disk::apply_fs_group(pod, &place)?;
    }
    Ok(place)
}

/// The pod-level memory limit or, if every container has a limit, the effective total of those.
fn memory_limit(pod: &Pod) -> Option<i64> {
    fn limit(resources: Option<&ResourceRequirements>) -> Option<i64> {
        resources?.limits.as_ref()?.get("memory").map(quantity::bytes).filter(|bytes| *bytes > 0)
    }
    let of = |container: &Container| limit(container.resources.as_ref());
    let spec = pod.spec.as_ref()?;
    limit(spec.resources.as_ref()).or_else(|| {
        let mut running = mounts::long_running(pod);
        let sum = running.try_fold(0_i64, |sum, one| Some(sum.saturating_add(of(one)?)))?;
        spec.init_containers.iter().flatten().try_fold(sum, |most, one| Some(most.max(of(one)?)))
    })
}
