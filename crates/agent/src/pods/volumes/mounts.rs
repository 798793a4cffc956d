//! Converts a container's `volumeMounts` into runtime binds: subPaths, mount flags and nested
//! mounts.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, Pod, Volume, VolumeMount};
use quorate_node_fs::mount_table::MountTable;
use quorate_node_fs::safe_path;
use quorate_objects::pod::is_sidecar;
use quorate_runtime::{Bind, MountSource, Propagation};

use super::error::VolumeError;
use super::paths::{self, MOUNTS_DIR};
use super::{has_files, mount_points, secrets, volumes_of};
use crate::pods::budget::Budget;
use crate::pods::env::expand;

/// Files that are mounted into every container.
const ETC_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];
/// Pod annotation: a comma-separated list of volumes that are populated from the image if they are
/// empty.
const POPULATE_ANNOTATION: &str = "quorate.dev/populate-volumes";

/// Builds a container's binds; `places` has each volume's source. Call only after the container's
/// previous instance has exited. With `recursiveReadOnly: IfPossible` the bind requests a recursive
/// mount, which the runtime makes only if the engine supports it.
///
/// # Errors
/// If a volume is missing, or a subPath cannot be mounted safely.
pub fn binds(
    data_dir: &Path,
    pod: &Pod,
    container: &Container,
    places: &BTreeMap<String, MountSource>,
    env: &BTreeMap<String, String>,
) -> Result<Vec<Bind>, VolumeError> {
    let mut binds = Vec::new();
    let mut written_by_agent = Vec::new();
    let budget = Budget::environment();
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let volume = volumes_of(pod).find(|volume| volume.name == mount.name);
        let (Some(volume), Some(place)) = (volume, places.get(&mount.name)) else {
            return Err(VolumeError::NotInPod { name: mount.name.clone() });
        };
        let path = match (&mount.sub_path, &mount.sub_path_expr) {
            (Some(path), _) if !path.is_empty() => Some(path.clone()),
            (_, Some(path)) if !path.is_empty() => Some(expand(path, env, &budget)?),
            _ => None,
        };
        let source = match path {
            Some(path) => {
                let part = SubPath { pod, container, volume, index };
                let source = part.resolve(data_dir, place.path(), Path::new(&path));
                let failed = |source| VolumeError::SubPath {
                    path: path.clone(),
                    volume: mount.name.clone(),
                    source,
                };
                MountSource::Path(source.map_err(failed)?)
            }
            None => place.clone(),
        };
        let read_only = mount.read_only == Some(true) || is_read_only(volume);
        let recursive = mount.recursive_read_only.as_deref();
        binds.push(Bind {
            populate: !read_only && is_populated(pod, volume, &source),
            source,
            target: format!("/{}", mount.mount_path.trim_start_matches('/')),
            read_only,
            recursive_read_only: read_only && matches!(recursive, Some("Enabled" | "IfPossible")),
            propagation: match mount.mount_propagation.as_deref() {
                Some("HostToContainer") => Propagation::HostToContainer,
                Some("Bidirectional") => Propagation::Bidirectional,
                _ => Propagation::None,
            },
            relabel: has_files(volume) || volume.empty_dir.is_some(),
        });
        written_by_agent.push(has_files(volume));
    }
    create_nested_mount_points(container, &binds, &written_by_agent)?;
    secrets::leave_disk(data_dir, pod, container)
        .map_err(|source| VolumeError::RemoveDiskCopy { source })?;
    Ok(binds)
}

/// Whether the engine may copy the image's files into the volume. The copy runs as root, which must
/// not be available to a pod on shared storage, so only plain local volumes qualify.
fn is_populated(pod: &Pod, volume: &Volume, source: &MountSource) -> bool {
    let is_local =
        matches!(source, MountSource::Volume { folder, .. } if !folder.as_os_str().is_empty());
    let listed = pod.metadata.annotations.as_ref().and_then(|all| all.get(POPULATE_ANNOTATION));
    is_local && listed.is_some_and(|names| names.split(',').any(|name| name.trim() == volume.name))
}

/// Whether the volume is read-only regardless of its mount's `readOnly`. Volumes that the agent
/// writes always are, because the agent trusts their content.
pub(super) fn is_read_only(volume: &Volume) -> bool {
    has_files(volume)
        || volume.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only) == Some(true)
        || volume.nfs.as_ref().and_then(|nfs| nfs.read_only) == Some(true)
}

/// Whether any container of the pod mounts only a part of the volume.
pub(super) fn has_sub_path(pod: &Pod, volume: &str) -> bool {
    let specs = pod.spec.iter();
    let all = specs.flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    all.flat_map(|container| container.volume_mounts.iter().flatten()).any(|mount| {
        let mut paths = mount.sub_path.iter().chain(&mount.sub_path_expr);
        mount.name == volume && paths.any(|path| !path.is_empty())
    })
}

/// The pod's app containers and sidecars.
pub(super) fn long_running(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| {
        let inits = spec.init_containers.iter().flatten();
        let sidecars = inits.filter(|one| is_sidecar(one));
        sidecars.chain(&spec.containers)
    })
}

/// The mounts of a volume, with their container names, in the containers that can run concurrently:
/// app, sidecar and ephemeral containers.
pub(super) fn users<'a>(pod: &'a Pod, volume: &str) -> Vec<(&'a str, &'a VolumeMount)> {
    let ephemeral = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    let ephemeral = ephemeral.map(|one| (&one.name, &one.volume_mounts));
    let all = long_running(pod).map(|one| (&one.name, &one.volume_mounts)).chain(ephemeral);
    all.flat_map(|(name, mounts)| mounts.iter().flatten().map(move |mount| (name.as_str(), mount)))
        .filter(|(_, mount)| mount.name == volume)
        .collect()
}

/// A container's subPath mount; `index` is its position in `volumeMounts`.
struct SubPath<'a> {
    pod: &'a Pod,
    container: &'a Container,
    volume: &'a Volume,
    index: usize,
}

impl SubPath<'_> {
    /// Resolves the subPath to a host path that no container can swap for a symlink before the
    /// engine mounts it.
    fn resolve(&self, data_dir: &Path, root: &Path, path: &Path) -> io::Result<PathBuf> {
        let (real, opened) = safe_path::open(root, path)?;
        if has_files(self.volume) {
            return Ok(real);
        }
        let target = self.mount_point(data_dir, root)?;
        if mount_points::bind(&opened, &target)? {
            return Ok(target);
        }
        if self.has_no_other_writer() {
            return Ok(real);
        }
        Err(io::Error::other(
            "another container could replace it with a symlink, and this agent cannot create the \
             mount that prevents that; run the agent as root in Docker's mount namespace, or mount \
             the whole volume",
        ))
    }

    /// CSI drivers of FUSE file systems repair the subPaths that are where the kubelet has them.
    /// Those of a disk need no repair.
    fn mount_point(&self, data_dir: &Path, root: &Path) -> io::Result<PathBuf> {
        let (container, index) = (&self.container.name, self.index);
        let is_disk = |source: &str| source.starts_with("/dev/") && source != "/dev/fuse";
        if self.volume.host_path.is_none()
            && let Some(directory) = quorate_csi::sub_path_dir(root)
            && MountTable::own()?.containing(root).is_some_and(|mount| !is_disk(&mount.source))
        {
            return Ok(directory.join(container).join(index.to_string()));
        }
        let memory = paths::create_pod_memory(data_dir, paths::uid_of(self.pod))?;
        Ok(memory.join(MOUNTS_DIR).join(format!("{container}.{index}")))
    }

    /// Whether no other container can write to the volume. Only an emptyDir qualifies, because
    /// other pods cannot reach it.
    fn has_no_other_writer(&self) -> bool {
        let mut mounts = users(self.pod, &self.volume.name).into_iter();
        self.volume.empty_dir.is_some()
            && mounts
                .all(|(name, mount)| name == self.container.name || mount.read_only == Some(true))
    }
}

/// Creates the mount points inside the volumes that the agent writes. The engine cannot, because it
/// mounts them read-only.
fn create_nested_mount_points(
    container: &Container,
    binds: &[Bind],
    written_by_agent: &[bool],
) -> Result<(), VolumeError> {
    let volumes = binds.iter().map(|bind| {
        let is_file = fs::metadata(bind.source.path()).is_ok_and(|found| !found.is_dir());
        (bind.target.as_str(), is_file)
    });
    let files = ETC_FILES.into_iter().chain(container.termination_message_path.as_deref());
    for (target, is_file) in volumes.chain(files.map(|target| (target, true))) {
        let around = binds.iter().zip(written_by_agent).filter_map(|(bind, ours)| {
            let inside = Path::new(target).strip_prefix(&bind.target).ok()?;
            (!inside.as_os_str().is_empty()).then_some((bind.source.path(), inside, *ours))
        });
        let nearest = around.min_by_key(|(_, inside, _)| inside.components().count());
        if let Some((root, inside, true)) = nearest {
            create_mount_point(root, inside, is_file)
                .map_err(|source| VolumeError::MountPoint { target: target.to_owned(), source })?;
        }
    }
    Ok(())
}

fn create_mount_point(root: &Path, inside: &Path, is_file: bool) -> io::Result<()> {
    if !is_file {
        return safe_path::make(root, inside).map(drop);
    }
    safe_path::make(root, inside.parent().unwrap_or(Path::new("")))?;
    let file = safe_path::find(root, inside)?;
    if file.exists() { Ok(()) } else { fs::write(file, []) }
}

#[cfg(test)]
#[path = "mounts_test.rs"]
mod tests;
