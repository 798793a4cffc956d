//! CSI volumes of pods: decides from the assignments when a volume may be mounted, has the node's
//! driver mount it, and adds it to containers.

mod error;
mod inputs;
mod source;
mod upkeep;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_csi::{Csi, Mounted, Scope, VolumeKind};
use quorate_objects::csi::{is_disk, is_in_use};
use quorate_objects::pod_extensions::DevicePath;
use quorate_runtime::{ContainerSpec, MountSource};

use self::error::CsiVolumeError;
pub use self::source::serves;
use self::source::{Origin, Source};
pub use self::upkeep::{Upkeep, usage};
use super::{disk, mount_points, paths, volumes_of};
use crate::pods::context::{CONFIG_ERROR, CONTAINER_CREATING, Context, StepError};
use crate::pods::events::Recorder;
use crate::pods::metadata::pod_ref;

/// What a container gets from CSI volumes, beyond their mount sources.
#[derive(Debug, Default, PartialEq)]
pub struct Extras {
    devices: Vec<DevicePath>,
    /// Mount paths of read-only volumes. A driver need not enforce that itself.
    read_only: Vec<PathBuf>,
}

impl Extras {
    fn add(&mut self, pod: &Pod, container: &Container, source: &Source, path: &Path) {
        let devices = container.volume_devices.iter().flatten();
        for device in devices.filter(|device| source.names.contains(&device.name)) {
            let entry = volumes_of(pod).find(|entry| entry.name == device.name);
            let in_pod = entry.and_then(|entry| entry.persistent_volume_claim.as_ref()?.read_only);
            let read_only = source.volume.read_only || in_pod == Some(true);
            self.devices.push(DevicePath {
                source: path.to_string_lossy().into_owned(),
                target: device.device_path.clone(),
                permissions: if read_only { "r" } else { "rwm" }.to_owned(),
            });
        }
        let mounts = container.volume_mounts.iter().flatten();
        let read_only =
            mounts.filter(|one| source.volume.read_only && source.names.contains(&one.name));
        self.read_only.extend(read_only.map(|one| Path::new("/").join(&one.mount_path)));
    }

    pub fn apply(self, spec: &mut ContainerSpec) {
        spec.security.devices.paths.extend(self.devices);
        for bind in &mut spec.binds {
            bind.read_only |= self.read_only.iter().any(|path| path == Path::new(&bind.target));
        }
    }
}

/// Mounts the pod's CSI volumes, and adds those with a file system to `places`. Set `first` if the
/// pod has no containers yet.
///
/// # Errors
/// If a volume is not mounted yet, or the container uses it in the wrong mode.
pub async fn provide(
    context: &Context,
    pod: &Arc<Pod>,
    container: &Container,
    first: bool,
    places: &mut BTreeMap<String, MountSource>,
) -> Result<Extras, StepError> {
    let Some(csi) = &context.csi else { return Ok(Extras::default()) };
    let config_error = |error| StepError::failed(CONFIG_ERROR, error);
    prepare_for_driver(csi, pod, container).await.map_err(config_error)?;
    let sources = source::of_pod(&context.lookup(), pod);
    check_modes(container, &sources).map_err(config_error)?;
    let mut mounts = Vec::new();
    for source in &sources {
        mounts.push(Box::pin(mount(context, csi, pod, source, first)));
    }
    let results = join_all(mounts).await;
    let mut extras = Extras::default();
    for (source, result) in sources.iter().zip(results) {
        let path = result.map_err(|error| StepError::Failed {
            reason: CONTAINER_CREATING,
            message: format!("volume \"{}\": {error}", source.names.join("\", \"")),
        })?;
        extras.add(pod, container, source, &path);
        let place = MountSource::Path(path);
        places.extend(source.names.iter().map(|name| (name.clone(), place.clone())));
    }
    Ok(extras)
}

/// Block volumes must be in `volumeDevices`, and all others in `volumeMounts`.
fn check_modes(container: &Container, sources: &[Source]) -> Result<(), CsiVolumeError> {
    let is_block = |name: &String| {
        sources.iter().any(|one| one.volume.kind == VolumeKind::Block && one.names.contains(name))
    };
    if let Some(mount) = container.volume_mounts.iter().flatten().find(|one| is_block(&one.name)) {
        return Err(CsiVolumeError::BlockMounted { name: mount.name.clone() });
    }
    match container.volume_devices.iter().flatten().find(|one| !is_block(&one.name)) {
        Some(device) => Err(CsiVolumeError::NotBlock { name: device.name.clone() }),
        None => Ok(()),
    }
}

/// Sets up the kubelet directory if the pod has a hostPath in it, as a driver's pod does.
async fn prepare_for_driver(
    csi: &Csi,
    pod: &Pod,
    container: &Container,
) -> Result<(), CsiVolumeError> {
    let root = csi.directory().path();
    let inside = volumes_of(pod).filter(|volume| {
        volume.host_path.as_ref().is_some_and(|host| Path::new(&host.path).starts_with(root))
    });
    let names: Vec<String> = inside.map(|volume| volume.name.clone()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let share = container.volume_mounts.iter().flatten().any(|mount| {
        let mode = mount.mount_propagation.as_deref();
        names.contains(&mount.name) && matches!(mode, Some("Bidirectional" | "HostToContainer"))
    });
    let directory = csi.directory().clone();
    let prepared = quorate_host::blocking_io(move || directory.prepare(share)).await;
    prepared.map_err(|source| CsiVolumeError::KubeletDir { path: root.to_owned(), source })
}

/// Returns the path of a volume that is ready for containers.
async fn mount(
    context: &Context,
    csi: &Arc<Csi>,
    pod: &Arc<Pod>,
    source: &Source,
    first: bool,
) -> Result<PathBuf, CsiVolumeError> {
    let existing = csi.mounted(&source.volume).await?;
    let is_new = existing.is_none();
    let Mounted { path, has_group } = match existing {
        Some(mounted) => mounted,
        None => Box::pin(publish(context, csi, pod, source)).await?,
    };
    if is_new {
        Box::pin(upkeep::expand(context, csi, pod, source)).await;
    }
    let driver = context.objects.read().csi_driver(&source.volume.driver);
    let policy = driver.as_ref().and_then(|driver| driver.spec.fs_group_policy.as_deref());
    let sets_group = (first || is_new) && !has_group && source.takes_fs_group(policy);
    let (events, name) = (Recorder::new(context, pod_ref(pod)), source.names.join("\", \""));
    let (pod, is_block) = (Arc::clone(pod), source.volume.kind == VolumeKind::Block);
    let finish = move || {
        if !is_block && !mount_points::engine_sees(&path) {
            return Err(CsiVolumeError::NotVisible { path });
        }
        if sets_group && let Err(source) = disk::apply_fs_group(&pod, &path) {
            if !disk::is_refusal(&source) {
                return Err(CsiVolumeError::FsGroup { source });
            }
            let text = format!("volume \"{name}\": fsGroup is not applied to every file: {source}");
            events.warning(None, "VolumeSettingIgnored", text);
        }
        Ok(path)
    };
    quorate_host::spawn_blocking(finish).await?
}

async fn publish(
    context: &Context,
    csi: &Arc<Csi>,
    pod: &Pod,
    source: &Source,
) -> Result<Mounted, CsiVolumeError> {
    let inputs = inputs::collect(context, pod, source).await?;
    // An entry that is left from an earlier use grants nothing: the leader may be removing it.
    if let Origin::Persistent(binding) = &source.origin
        && inputs.attachment.is_empty()
        && is_disk(&binding.volume)
        && !csi.is_reserved(&source.volume)
        && context.objects.read().node().is_some_and(|node| is_in_use(node, &binding.csi))
    {
        return Err(CsiVolumeError::StillListed);
    }
    csi.reserve(&source.volume)?;
    if let Origin::Persistent(binding) = &source.origin {
        // The leader detaches no volume that the Node lists. An attachment is never older than the
        // Node that arrives with it, so if both agree now, no detach can be under way.
        let assignments = context.objects.read();
        if !assignments.node().is_some_and(|node| is_in_use(node, &binding.csi)) {
            return Err(CsiVolumeError::NotInUse);
        }
        let current = inputs::attachment(&assignments, &binding.csi, &context.node_name)?;
        if current.attachment != inputs.attachment {
            return Err(CsiVolumeError::AttachmentReplaced);
        }
    }
    csi.mount(&source.volume, inputs).await.map_err(CsiVolumeError::from)
}

/// The directory of one of a pod's volumes. Mounts nothing, because that could race with the
/// pod's worker, which unmounts it.
///
/// # Errors
/// If the volume is not a file system that is mounted and works.
pub async fn directory(
    context: &Context,
    pod: &Pod,
    name: &str,
) -> Result<PathBuf, CsiVolumeError> {
    let missing = || CsiVolumeError::NotMounted { name: name.to_owned() };
    let sources = source::of_pod(&context.lookup(), pod);
    let source = sources.into_iter().find(|source| {
        source.volume.kind != VolumeKind::Block && source.names.iter().any(|one| one == name)
    });
    let (csi, source) = context.csi.as_ref().zip(source).ok_or_else(missing)?;
    let mounted = csi.mounted(&source.volume).await?;
    mounted.map(|mounted| mounted.path).ok_or_else(missing)
}

/// Unmounts the CSI volumes of a pod whose containers have all stopped.
///
/// # Errors
/// If a volume may still be mounted.
pub async fn release(context: &Context, uid: &str, scope: Scope) -> Result<(), CsiVolumeError> {
    let Some(csi) = context.csi.as_ref().filter(|csi| csi.holds(uid, scope)) else { return Ok(()) };
    // The driver cannot see a subPath's mount, which would keep the file system in use.
    if let Some(memory) = context.data_dir.as_deref().and_then(|dir| paths::pod_memory(dir, uid)) {
        let remove = move || mount_points::remove_sub_paths(&memory.join(paths::MOUNTS_DIR));
        let removed = quorate_host::blocking_io(remove).await;
        removed.map_err(|source| CsiVolumeError::UnmountSubPath { source })?;
    }
    csi.release(uid, scope).await.map_err(CsiVolumeError::from)
}

#[cfg(test)]
#[path = "csi_test.rs"]
mod tests;
