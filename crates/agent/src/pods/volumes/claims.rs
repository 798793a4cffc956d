//! PVC resolution: maps each PersistentVolumeClaim of a pod, through its bound PersistentVolume, to
//! a Docker volume or a directory on this node. Inline `nfs` volumes become Docker volumes too.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_assignments::SharedLookup;
use quorate_node_fs::mark;
use quorate_objects::storage::{self, VolumeDriver};
use quorate_objects::volume_access;
use quorate_runtime::{ContainerInfo, MountSource, RuntimeError, VolumeSpec};

use super::error::VolumeError;
use super::identity::{self, IdentityError, Purpose};
use super::mounter::{self, NOT_VISIBLE};
use super::paths::uid_of;
use super::{csi, disk, host_path, is_external, mounts, remount, volumes_of};
use crate::pods::context::{CONFIG_ERROR, CONTAINER_CREATING, Context, StepError};
use crate::pods::events::Recorder;
use crate::pods::metadata::pod_ref;

/// The storage that backs a volume on this node.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    DockerVolume(VolumeSpec),
    Directory { path: PathBuf, kind: String },
}

/// A pod's volume, as this node provides it.
struct Resolved {
    source: Source,
    /// The settings that it cannot honour.
    ignored: Vec<String>,
    /// Whether `fsGroup` may change it if a driver mounts it. Others may use that file system too.
    allows_fs_group: bool,
    /// Its PV.
    object: Option<Arc<PersistentVolume>>,
}

/// The mount sources of the pod's PVCs and `nfs` volumes, by volume name. Creates unused Docker
/// volumes. Set `first` if the pod has no containers yet; `fsGroup` is applied only then, and to an empty volume. The
/// containers in `stoppable` are stopped if they hold on to a broken mount.
///
/// A volume that a driver mounts has an empty `folder`, because its content is not there yet.
///
/// # Errors
/// If a PVC is held or not bound yet, or its PV cannot be used on this node.
pub async fn mount_sources(
    context: &Arc<Context>,
    pod: &Arc<Pod>,
    first: bool,
    stoppable: &[ContainerInfo],
) -> Result<BTreeMap<String, MountSource>, StepError> {
    let lookup = context.lookup();
    let mut sources = Vec::new();
    for (volume, claim) in storage::claims_of(pod) {
        check_hold(pod, &claim, &lookup)?;
        if csi::serves(&lookup, pod, &claim) {
            continue;
        }
        sources
            .push((volume.to_owned(), source(pod, volume, &claim, &lookup, &context.node_name)?));
    }
    for volume in volumes_of(pod) {
        let Some(nfs) = &volume.nfs else { continue };
        let driver = VolumeDriver::nfs(nfs, &[]).map_err(|e| volume_error(&volume.name, e))?;
        let resolved = Resolved {
            source: Source::DockerVolume(for_pod(pod, &volume.name, String::new(), driver)),
            ignored: Vec::new(),
            allows_fs_group: storage::allows_fs_group(&pod.metadata),
            object: None,
        };
        sources.push((volume.name.clone(), resolved));
    }
    let mut places = BTreeMap::new();
    for (volume, Resolved { source, mut ignored, allows_fs_group, object }) in sources {
        if let Some(object) = &object {
            check_identity(context, &volume, object, Purpose::Start(Arc::clone(pod))).await?;
        }
        if let Source::DockerVolume(spec) = &source
            && spec.pod_uid.is_some()
            && !first
        {
            let released = remount::release_if_broken(context, pod, &volume, spec, stoppable);
            if !Box::pin(released).await.map_err(failed)? {
                return Err(waiting(format!("volume \"{volume}\": its mount is broken")));
            }
        }
        let mut place = provide(context, &volume, source).await?;
        if let MountSource::Volume { name, folder } = &place
            && context.runtime.runs_processes()
        {
            if folder.as_os_str().is_empty() {
                let sets_group = first && sets_group(pod, &volume, allows_fs_group, &mut ignored);
                if !first && !mounts::has_sub_path(pod, &volume) {
                    // A backup may have mounted it too, and a container that restarts must not
                    // inherit a broken mount.
                    let unmounted = context.runtime.unmount_volumes(uid_of(pod), Some(name));
                    unmounted.await.map_err(failed)?;
                }
                let prepared =
                    prepare_mounted(context, pod, &volume, name, sets_group, &mut ignored);
                if let Some(directory) = Box::pin(prepared).await? {
                    place = MountSource::Path(directory);
                }
            } else {
                // After an accepted loss, a pod that has had containers gets a new volume.
                let is_new = || mark::is_empty(folder).unwrap_or(false);
                if disk::fs_group(pod).is_some() && (first || is_new()) {
                    set_group(pod, &volume, folder, &mut ignored).await?;
                }
            }
        } else if first
            && context.runtime.runs_processes()
            && object.as_deref().is_some_and(is_local)
            && sets_group(pod, &volume, true, &mut ignored)
        {
            set_group(pod, &volume, place.path(), &mut ignored).await?;
        }
        if first && !ignored.is_empty() {
            let text = format!("volume \"{volume}\": {}", ignored.join(". "));
            Recorder::new(context, pod_ref(pod)).warning(None, "VolumeSettingIgnored", text);
        }
        places.insert(volume, place);
    }
    Ok(places)
}

/// As in Kubernetes, `fsGroup` changes a `local` PV, and never a `hostPath` PV.
fn is_local(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.local.is_some())
}

/// Applies `fsGroup` to a directory of the node, which may be named by a symlink.
async fn set_group(
    pod: &Arc<Pod>,
    volume: &str,
    directory: &Path,
    ignored: &mut Vec<String>,
) -> Result<(), StepError> {
    let (pod, directory) = (Arc::clone(pod), directory.to_owned());
    let apply = move || disk::apply_fs_group(&pod, &directory.canonicalize()?);
    match quorate_host::blocking_io(apply).await {
        Err(error) if disk::is_refusal(&error) => {
            ignored.push(format!("fsGroup is not applied to every file: {error}"));
            Ok(())
        }
        applied => {
            applied.map_err(|e| volume_error(volume, format!("failed to apply fsGroup: {e}")))
        }
    }
}

/// Whether the pod's `fsGroup` is to be applied to a `local` PV or a volume that a driver mounts.
fn sets_group(pod: &Pod, volume: &str, is_allowed: bool, ignored: &mut Vec<String>) -> bool {
    let Some(volume) = volumes_of(pod).find(|one| one.name == volume) else { return false };
    let is_wanted = disk::fs_group(pod).is_some() && !mounts::is_read_only(volume);
    if is_wanted && !is_allowed {
        let object = if volume.nfs.is_some() { "the pod" } else { "its PersistentVolume" };
        ignored.push(format!(
            "fsGroup is not applied, because others may use this storage; to change the group of \
             every file in it, annotate {object} with {}=true",
            storage::APPLY_FS_GROUP
        ));
    }
    is_wanted && is_allowed
}

/// Applies `fsGroup` to the Docker volume `name`, which a driver mounts, if `sets_group`. If the pod
/// has a subPath in it, keeps it mounted and returns its directory.
async fn prepare_mounted(
    context: &Context,
    pod: &Arc<Pod>,
    volume: &str,
    name: &str,
    sets_group: bool,
    ignored: &mut Vec<String>,
) -> Result<Option<PathBuf>, StepError> {
    let (runtime, uid) = (&*context.runtime, uid_of(pod));
    let has_sub_path = mounts::has_sub_path(pod, volume);
    let mut directory = None;
    if sets_group || has_sub_path {
        let mounted = mounter::mount(runtime, uid, name).await;
        directory = mounted.map_err(|error| waiting(format!("volume \"{volume}\": {error}")))?;
    }
    if sets_group {
        let applied = match &directory {
            Some(directory) => apply_fs_group(pod, directory).await,
            None => Err(io::Error::new(io::ErrorKind::Unsupported, NOT_VISIBLE)),
        };
        match applied {
            Err(error) if disk::is_refusal(&error) => {
                ignored.push(format!("fsGroup is not applied: {error}"));
            }
            Err(error) => {
                runtime.unmount_volumes(uid, Some(name)).await.map_err(failed)?;
                return Err(volume_error(volume, format!("failed to apply fsGroup: {error}")));
            }
            Ok(()) => {}
        }
    }
    if has_sub_path {
        let unreachable = || volume_error(volume, format!("subPath: {NOT_VISIBLE}"));
        return directory.ok_or_else(unreachable).map(Some);
    }
    if sets_group {
        runtime.unmount_volumes(uid, Some(name)).await.map_err(failed)?;
    }
    Ok(None)
}

/// Whether the pod has a PV that is meant for one node, on shared storage that Docker mounts.
pub fn may_move(lookup: &SharedLookup, pod: &Pod) -> bool {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let claims = storage::claims_of(pod).filter_map(|(_, name)| lookup.claim(namespace, &name));
    claims.filter_map(|claim| lookup.volume(storage::volume_of(&claim)?)).any(|volume| {
        let is_nfs = volume.spec.as_ref().is_some_and(|spec| spec.nfs.is_some());
        (is_nfs || storage::driver_of(&volume).shared)
            && !quorate_objects::csi::is_multi_node(&volume)
    })
}

async fn apply_fs_group(pod: &Arc<Pod>, directory: &Path) -> io::Result<()> {
    let (pod, directory) = (Arc::clone(pod), directory.to_owned());
    quorate_host::spawn_blocking(move || disk::apply_fs_group(&pod, &directory)).await?
}

/// The directory on this node that has the content of one of a running pod's PVCs.
///
/// # Errors
/// If the pod has no such PVC, or the agent cannot reach it.
pub async fn directory(
    context: &Arc<Context>,
    pod: &Arc<Pod>,
    claim: &str,
) -> Result<PathBuf, StepError> {
    let missing = || waiting(format!("the pod does not mount the PVC {claim}"));
    let (volume, _) =
        storage::claims_of(pod).find(|(_, name)| name == claim).ok_or_else(missing)?;
    let lookup = context.lookup();
    if csi::serves(&lookup, pod, claim) {
        return Box::pin(csi::directory(context, pod, volume)).await.map_err(waiting);
    }
    let resolved = source(pod, volume, claim, &lookup, &context.node_name)?;
    if let Some(object) = &resolved.object {
        let purpose = Purpose::Access(Arc::clone(pod));
        if let Some(pinned) = check_identity(context, volume, object, purpose).await? {
            return Ok(pinned);
        }
    }
    match provide(context, volume, resolved.source).await? {
        MountSource::Volume { name, folder } if folder.as_os_str().is_empty() => {
            let mounted =
                mounter::mount(&*context.runtime, uid_of(pod), &name).await.map_err(waiting)?;
            mounted.ok_or_else(|| waiting(VolumeError::NotVisible))
        }
        place => Ok(place.path().to_owned()),
    }
}

/// Unmounts the Docker volumes that the agent has mounted for a pod, after its subPaths. `pod` is
/// `None` for an orphan.
///
/// # Errors
/// If the runtime fails.
pub async fn unmount(context: &Context, uid: &str, pod: Option<&Pod>) -> Result<(), RuntimeError> {
    if pod.is_some_and(|pod| !volumes_of(pod).any(is_external)) {
        return Ok(());
    }
    context.runtime.unmount_volumes(uid, None).await
}

async fn check_identity(
    context: &Arc<Context>,
    volume: &str,
    object: &PersistentVolume,
    purpose: Purpose,
) -> Result<Option<PathBuf>, StepError> {
    Box::pin(identity::check(context, object, purpose)).await.map_err(|error| match error {
        IdentityError::Runtime(error) => failed(error),
        IdentityError::HostPath(error) => volume_error(volume, error),
        error => waiting(format!("volume \"{volume}\": {error}")),
    })
}

async fn provide(
    context: &Context,
    volume: &str,
    source: Source,
) -> Result<MountSource, StepError> {
    match source {
        Source::DockerVolume(spec) => {
            let mut folder = context.runtime.ensure_volume(&spec).await.map_err(failed)?;
            if spec.driver.is_some() || !spec.options.is_empty() {
                folder = PathBuf::new();
            }
            Ok(MountSource::Volume { name: spec.name, folder })
        }
        Source::Directory { path, kind } => {
            let made = quorate_host::spawn_blocking(move || host_path(&path, &kind)).await;
            let made = made.unwrap_or_else(|e| Err(e.into()));
            made.map(MountSource::Path).map_err(|e| volume_error(volume, e))
        }
    }
}

/// A per-pod Docker volume. It only describes how to mount a file system, so it is removed with the
/// pod.
fn for_pod(pod: &Pod, volume: &str, claim: String, driver: VolumeDriver) -> VolumeSpec {
    let uid = uid_of(pod);
    VolumeSpec {
        name: format!("quorate-{uid}-{volume}"),
        claim,
        driver: driver.name,
        options: driver.options,
        pod_uid: Some(uid.to_owned()),
        adopted: false,
    }
}

pub fn failed(error: RuntimeError) -> StepError {
    match error {
        RuntimeError::Failed(message) | RuntimeError::NotFound(message) => {
            StepError::Failed { reason: CONFIG_ERROR, message }
        }
        error => StepError::Runtime(error),
    }
}

fn volume_error(volume: &str, message: impl Display) -> StepError {
    StepError::Failed { reason: CONFIG_ERROR, message: format!("volume \"{volume}\": {message}") }
}

/// The error for a dependency that should appear soon: the container waits in ContainerCreating.
fn waiting(message: impl Display) -> StepError {
    StepError::failed(CONTAINER_CREATING, message)
}

/// The scheduler also respects a hold, but the pod may have been placed before it.
fn check_hold(pod: &Pod, claim: &str, lookup: &SharedLookup) -> Result<(), StepError> {
    let claim = lookup.claim(pod.metadata.namespace.as_deref().unwrap_or_default(), claim);
    let held =
        claim.and_then(|claim| volume_access::holds_back(&claim, pod.metadata.labels.as_ref()));
    held.map_or(Ok(()), |why| Err(waiting(why)))
}

fn source(
    pod: &Pod,
    pod_volume: &str,
    name: &str,
    lookup: &SharedLookup,
    node: &str,
) -> Result<Resolved, StepError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let Some(claim) = lookup.claim(namespace, name) else {
        return Err(waiting(format!("persistentvolumeclaim \"{name}\" not found")));
    };
    let Some(volume) = storage::volume_of(&claim) else {
        return Err(waiting(format!("persistentvolumeclaim \"{name}\" is not bound yet")));
    };
    let Some(object) = lookup.volume(volume) else {
        return Err(waiting(format!("persistentvolume \"{volume}\" not found")));
    };
    if !storage::is_bound_to(&object, &claim) {
        let text = format!("persistentvolume \"{volume}\" is not bound to PVC \"{name}\" yet");
        return Err(waiting(text));
    }
    of_volume(pod, pod_volume, &object, &claim, node)
        .map_err(|e| volume_error(pod_volume, format!("persistentvolume \"{volume}\": {e}")))
}

fn of_volume(
    pod: &Pod,
    pod_volume: &str,
    volume: &Arc<PersistentVolume>,
    claim: &PersistentVolumeClaim,
    node: &str,
) -> Result<Resolved, VolumeError> {
    let spec = volume.spec.as_ref().ok_or(VolumeError::NoSpec)?;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let claim = format!("{}/{}", text(&claim.metadata.namespace), text(&claim.metadata.name));
    let mount_options = spec.mount_options.as_deref().unwrap_or_default();
    let mut ignored = Vec::new();
    if spec.csi.as_ref().is_some_and(|csi| csi.read_only == Some(true)) {
        ignored.push("csi.readOnly is not applied; set readOnly in the pod".to_owned());
    }
    let mut mounted = false;
    let source = if let Some(docker) = storage::docker_volume(volume) {
        let mut driver = storage::driver_of(volume);
        if !driver.shared && !docker.node.is_empty() && docker.node != node {
            return Err(VolumeError::OnOtherNode { node: docker.node.to_owned() });
        }
        mounted = driver.mounts_device();
        if mounted {
            driver.add_mount_options(mount_options);
        }
        let docker_spec = if mounted && driver.shared {
            for_pod(pod, pod_volume, claim, driver)
        } else {
            let (name, adopted) = (docker.name.to_owned(), storage::is_adopted(volume));
            VolumeSpec { name, pod_uid: None, adopted, ..for_pod(pod, pod_volume, claim, driver) }
        };
        Source::DockerVolume(docker_spec)
    } else if let Some(nfs) = &spec.nfs {
        mounted = true;
        let driver = VolumeDriver::nfs(nfs, mount_options).map_err(VolumeError::InvalidNfs)?;
        Source::DockerVolume(for_pod(pod, pod_volume, claim, driver))
    } else if let Some(local) = &spec.local {
        Source::Directory { path: (&local.path).into(), kind: "Directory".into() }
    } else if let Some(host) = &spec.host_path {
        let kind = host.type_.clone().unwrap_or_default();
        Source::Directory { path: (&host.path).into(), kind }
    } else {
        return Err(VolumeError::UnsupportedPersistentVolume { provisioner: storage::PROVISIONER });
    };
    if !mounted && !mount_options.is_empty() {
        ignored.push("mountOptions are not applied to this type of PersistentVolume".to_owned());
    }
    let allows_fs_group =
        storage::subdirectory_of(volume).is_some() || storage::allows_fs_group(&volume.metadata);
    Ok(Resolved { source, ignored, allows_fs_group, object: Some(Arc::clone(volume)) })
}

#[cfg(test)]
#[path = "claims_test.rs"]
mod tests;
