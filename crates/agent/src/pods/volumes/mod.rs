//! Pod volumes on the node's file system: emptyDir, hostPath, ConfigMap, Secret, downward API and
//! projected volumes.
//!
//! Files are updated atomically, as in Kubernetes: each version is written to its own directory,
//! and the `..data` symlink is then swapped, so a reader never sees a mix of versions.

pub mod claims;
pub mod confined;
pub mod csi;
mod disk;
mod empty_dir;
mod error;
pub mod host_tools;
pub mod identity;
pub mod image;
mod mount_points;
mod mounter;
pub mod mounts;
pub mod paths;
mod remount;
mod secrets;
pub mod service_account;
pub mod subdirectory;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Component, Path, PathBuf};
use std::sync::Once;

use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, KeyToPath, Pod, Volume};
use quorate_assignments::SharedLookup;
use quorate_node_fs::safe_path;
use quorate_objects::pod_extensions::{Owner, volume_owner};
use quorate_objects::service_account::is_token_volume;
use quorate_resources::reservation::{Reservation, UNRESERVED_BYTES};
use quorate_runtime::MountSource;
use quorate_runtime::footprint::Footprint;
use tracing::warn;

pub use self::empty_dir::disk_volumes;
pub use self::error::{HOST_PATH_CHECK, VolumeError};
use self::paths::{MOUNTS_DIR, VOLUMES_DIR, pod_dir, uid_of};
use super::budget::Budget;
use super::env::{self, NodeValues, field, resource_field};
use crate::data_dir::PODS_DIR;

/// File mode when the volume sets no `defaultMode`.
const DEFAULT_MODE: i32 = 0o644;
/// Bytes charged to the pod's budget per file, in addition to its content.
const FILE_OVERHEAD_BYTES: usize = 1024;

/// Whether the agent writes the volume's files and keeps them up to date.
#[must_use]
pub fn has_files(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
}

/// Whether [`claims::mount_sources`] or [`csi::provide`] provides the volume, rather than
/// [`prepare`].
fn is_external(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some()
        || volume.ephemeral.is_some()
        || volume.nfs.is_some()
        || volume.csi.is_some()
}

fn volumes_of(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

/// Creates or refreshes all volumes except PVCs, `nfs` and `csi` volumes, and returns their paths
/// by volume name.
///
/// # Errors
/// If a source is missing or unsupported, or a disk write fails.
pub fn prepare(
    data_dir: &Path,
    pod: &Pod,
    lookup: &SharedLookup,
    node: &NodeValues,
    tokens: &service_account::TokenFiles,
) -> Result<BTreeMap<String, MountSource>, VolumeError> {
    static SWEEP: Once = Once::new();
    SWEEP.call_once(remove_abandoned);
    let marker = paths::start_marker(data_dir, uid_of(pod));
    fs::create_dir_all(&marker)
        .map_err(|source| VolumeError::StartMarker { path: marker.clone(), source })?;
    let sources = Sources { pod, lookup, node, tokens, budget: Budget::volume_files() };
    let own = volumes_of(pod).filter(|volume| !is_external(volume));
    own.map(|volume| {
        let place = one(data_dir, volume, &sources).or_else(|error| {
            // A container restarts with the files that it had; `refresh` reports the error.
            let old = paths::on_disk(data_dir, uid_of(pod), &volume.name);
            let is_on_disk = has_files(volume) && !secrets::is_confidential(volume);
            if error.is_no_space() && is_on_disk && old.join("..data").exists() {
                Ok(old)
            } else {
                Err(error)
            }
        })?;
        Ok((volume.name.clone(), MountSource::Path(place)))
    })
    .collect()
}

/// Refreshes each volume that the agent writes, and returns the errors. A failed volume keeps its
/// current files and does not block the others.
pub fn refresh(
    data_dir: &Path,
    pod: &Pod,
    lookup: &SharedLookup,
    node: &NodeValues,
    tokens: &service_account::TokenFiles,
) -> Vec<String> {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    if matches!(phase, Some("Succeeded" | "Failed")) {
        return Vec::new();
    }
    let sources = Sources { pod, lookup, node, tokens, budget: Budget::volume_files() };
    let written = volumes_of(pod).filter(|volume| has_files(volume));
    written
        .filter_map(|volume| one(data_dir, volume, &sources).err())
        .map(|error| error.to_string())
        .collect()
}

fn one(data_dir: &Path, volume: &Volume, sources: &Sources<'_>) -> Result<PathBuf, VolumeError> {
    let place = if let Some(host) = &volume.host_path {
        host_path(Path::new(&host.path), host.type_.as_deref().unwrap_or_default())
    } else if let Some(source) = &volume.empty_dir {
        let memory = sources.node.resources.allocatable.memory_bytes;
        empty_dir::create(data_dir, sources.pod, &volume.name, source, memory)
            .map_err(VolumeError::from)
    } else {
        files(volume, sources).and_then(|files| {
            let mut files = files.ok_or(VolumeError::UnsupportedType)?;
            service_account::keep_access(data_dir, sources.pod, &volume.name, &mut files);
            let _reserved = sources.reserve(data_dir, volume, &files)?;
            write_volume(data_dir, sources.pod, volume, &files).map_err(VolumeError::from)
        })
    };
    place.map_err(|error| VolumeError::InVolume {
        name: volume.name.clone(),
        source: Box::new(error),
    })
}

fn write_volume(data_dir: &Path, pod: &Pod, volume: &Volume, files: &Files) -> io::Result<PathBuf> {
    let (uid, group) = (uid_of(pod), disk::fs_group(pod));
    let owner = volume_owner(pod, &volume.name);
    let on_disk = paths::on_disk(data_dir, uid, &volume.name);
    let confidential = secrets::is_confidential(volume);
    // A confidential volume is on disk only while containers of an earlier release mount it there.
    if !confidential || on_disk.is_dir() {
        write_files(&on_disk, files, group, owner)?;
    }
    if !confidential {
        return Ok(on_disk);
    }
    let place = paths::create_pod_memory(data_dir, uid)?.join(VOLUMES_DIR).join(&volume.name);
    write_files(&place, files, group, owner)?;
    Ok(place)
}

/// Checks that a hostPath is of type `kind`, after creating it if the type calls for that.
///
/// # Errors
/// If the path cannot be created or has the wrong type.
pub fn host_path(path: &Path, kind: &str) -> Result<PathBuf, VolumeError> {
    let created = match kind {
        _ if path.exists() => Ok(()),
        "DirectoryOrCreate" => fs::create_dir_all(path),
        "FileOrCreate" => fs::write(path, []),
        // The empty type is not checked: the engine may see a path that the agent cannot, and
        // reports a missing path itself.
        "" => fs::create_dir_all(path).or(Ok(())),
        _ => Ok(()),
    };
    created.map_err(|source| VolumeError::CreateHostPath { path: path.to_owned(), source })?;
    let found = fs::metadata(path).ok().map(|found| found.file_type());
    let (matches, expected) = match kind {
        "" => return Ok(path.to_owned()),
        "Directory" | "DirectoryOrCreate" => (found.is_some_and(|t| t.is_dir()), "directory"),
        "File" | "FileOrCreate" => (found.is_some_and(|t| t.is_file()), "file"),
        "Socket" => (found.is_some_and(|t| t.is_socket()), "socket"),
        "CharDevice" => (found.is_some_and(|t| t.is_char_device()), "character device"),
        "BlockDevice" => (found.is_some_and(|t| t.is_block_device()), "block device"),
        _ => return Err(VolumeError::UnknownHostPathType { kind: kind.to_owned() }),
    };
    let hint = if found.is_none() { ": it does not exist on this node" } else { "" };
    if matches {
        Ok(path.to_owned())
    } else {
        Err(VolumeError::WrongHostPathType { path: path.to_owned(), expected, hint })
    }
}

/// Content, mode and owning user of each file, by path within the volume.
type Files = BTreeMap<String, (Vec<u8>, i32, Option<u32>)>;

fn files(volume: &Volume, sources: &Sources<'_>) -> Result<Option<Files>, VolumeError> {
    if let Some(source) = &volume.config_map {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let items = source.items.as_deref();
        return sources.config_map(&source.name, items, mode, source.optional).map(Some);
    }
    if let Some(source) = &volume.secret {
        let name = source.secret_name.as_deref().unwrap_or_default();
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        return sources.secret(name, source.items.as_deref(), mode, source.optional).map(Some);
    }
    if let Some(source) = &volume.downward_api {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        return sources.downward(source.items.as_deref().unwrap_or_default(), mode).map(Some);
    }
    let Some(projected) = &volume.projected else { return Ok(None) };
    let mode = projected.default_mode.unwrap_or(DEFAULT_MODE);
    let mut all = Files::new();
    for source in projected.sources.iter().flatten() {
        if source.cluster_trust_bundle.is_some() {
            return Err(VolumeError::ClusterTrustBundle);
        }
        if source.pod_certificate.is_some() {
            return Err(VolumeError::PodCertificate);
        }
        if let Some(source) = &source.config_map {
            let items = source.items.as_deref();
            all.extend(sources.config_map(&source.name, items, mode, source.optional)?);
        }
        if let Some(source) = &source.secret {
            let items = source.items.as_deref();
            all.extend(sources.secret(&source.name, items, mode, source.optional)?);
        }
        if let Some(source) = &source.downward_api {
            all.extend(sources.downward(source.items.as_deref().unwrap_or_default(), mode)?);
        }
        if let Some(source) = &source.service_account_token {
            let token = sources.tokens.get(&(volume.name.clone(), source.path.clone()));
            if token.is_none() && is_token_volume(volume) {
                continue;
            }
            let token = token.ok_or(VolumeError::NoToken)?;
            let is_root = nix::unistd::geteuid().is_root();
            let (mode, user) =
                service_account::token_access(sources.pod, &volume.name, mode, is_root);
            all.insert(source.path.clone(), (token.clone()?.into_bytes(), mode, user));
        }
    }
    Ok(Some(all))
}

/// The inputs from which a pod's volume files are built.
struct Sources<'a> {
    pod: &'a Pod,
    lookup: &'a SharedLookup,
    node: &'a NodeValues,
    tokens: &'a service_account::TokenFiles,
    budget: Budget,
}

impl Sources<'_> {
    fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Reserves the disk space for a new version of a volume's files.
    fn reserve(
        &self,
        data_dir: &Path,
        volume: &Volume,
        files: &Files,
    ) -> Result<Option<Reservation>, VolumeError> {
        let each = files.iter().map(|(path, (content, ..))| {
            let parents = Footprint::DIRECTORY.times(path.matches('/').count() as u64);
            Footprint::of_file(content.len() as u64) + parents
        });
        let amount: Footprint = each.sum();
        let place = paths::on_disk(data_dir, uid_of(self.pod), &volume.name);
        if amount.times(volumes_of(self.pod).count() as u64).bytes <= UNRESERVED_BYTES
            || secrets::is_confidential(volume)
            || fs::read_link(place.join("..data")).is_ok_and(|it| it.ends_with(version_of(files)))
        {
            return Ok(None);
        }
        Ok(Some(self.node.disk.reserve_blocking(data_dir, amount)?))
    }

    fn config_map(
        &self,
        name: &str,
        items: Option<&[KeyToPath]>,
        mode: i32,
        optional: Option<bool>,
    ) -> Result<Files, VolumeError> {
        let found = env::config_map(self.lookup, self.namespace(), name, optional)?;
        let text = found.data.iter().flatten().map(|(key, text)| (key, text.as_bytes()));
        let binary = found.binary_data.iter().flatten().map(|(key, bytes)| (key, &*bytes.0));
        self.select(&text.chain(binary).collect(), items, mode, optional)
    }

    fn secret(
        &self,
        name: &str,
        items: Option<&[KeyToPath]>,
        mode: i32,
        optional: Option<bool>,
    ) -> Result<Files, VolumeError> {
        let found = env::secret(self.lookup, self.namespace(), name, optional)?;
        let data = found.data.iter().flatten().map(|(key, bytes)| (key, &*bytes.0));
        self.select(&data.collect(), items, mode, optional)
    }

    /// Builds files for the keys that `items` lists, or for all keys if it lists none.
    fn select(
        &self,
        data: &BTreeMap<&String, &[u8]>,
        items: Option<&[KeyToPath]>,
        mode: i32,
        optional: Option<bool>,
    ) -> Result<Files, VolumeError> {
        let mut files = Files::new();
        let items = items.unwrap_or_default();
        if items.is_empty() {
            data.iter().try_for_each(|(key, content)| self.add(&mut files, key, content, mode))?;
        }
        for item in items {
            match data.get(&item.key) {
                Some(content) => {
                    self.add(&mut files, &item.path, content, item.mode.unwrap_or(mode))?;
                }
                None if optional == Some(true) => {}
                None => return Err(VolumeError::KeyNotFound { key: item.key.clone() }),
            }
        }
        Ok(files)
    }

    fn add(
        &self,
        files: &mut Files,
        path: &str,
        content: &[u8],
        mode: i32,
    ) -> Result<(), VolumeError> {
        self.budget.charge(FILE_OVERHEAD_BYTES + content.len())?;
        files.insert(path.to_owned(), (content.to_vec(), mode, None));
        Ok(())
    }

    fn downward(&self, items: &[DownwardAPIVolumeFile], mode: i32) -> Result<Files, VolumeError> {
        let mut files = Files::new();
        for item in items {
            let text = match (&item.field_ref, &item.resource_field_ref) {
                (Some(reference), _) => field(self.pod, &reference.field_path, self.node)?,
                (None, Some(selector)) => resource_field(selector, self.pod, None, self.node)?,
                (None, None) => {
                    return Err(VolumeError::NoReference { item: item.path.clone() });
                }
            };
            self.add(&mut files, &item.path, text.as_bytes(), item.mode.unwrap_or(mode))?;
        }
        Ok(files)
    }
}

/// Writes a new version of the files and switches `..data` to it, unless that version is already
/// current. `group`, if set, gets read access, unless the files have an `owner`.
fn write_files(
    place: &Path,
    files: &Files,
    group: Option<u32>,
    owner: Option<Owner>,
) -> io::Result<()> {
    let escapes = |name: &String| {
        name.starts_with('/') || name.starts_with("..") || name.split('/').any(|part| part == "..")
    };
    if files.keys().any(escapes) {
        return Err(io::Error::other("a file's path must stay inside the volume"));
    }
    let version = version_of(files);
    fs::create_dir_all(place)?;
    let current = fs::read_link(place.join("..data")).ok();
    let folder = place.join(&version);
    let is_current = current.as_deref() == Some(Path::new(&version));
    // Nothing here is synced, so a power cut can leave the link with truncated files.
    let size = |name: &str| fs::symlink_metadata(folder.join(name)).ok().map(|file| file.len());
    if is_current && files.iter().all(|(name, file)| size(name) == Some(file.0.len() as u64)) {
        return Ok(());
    }
    safe_path::remove(&folder)?;
    fs::create_dir(&folder)?;
    for (name, (content, mode, user)) in files {
        let path = folder.join(name);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&path, content)?;
        let readable = if group.is_some() && owner.is_none() { 0o440 } else { 0 };
        let mode = fs::Permissions::from_mode(mode.unsigned_abs() | readable);
        fs::set_permissions(&path, mode)?;
        let user = owner.map(|owner| owner.user).or(*user);
        lchown(&path, user, owner.map(|owner| owner.group).or(group))?;
    }
    let fresh = place.join("..data_new");
    let _ = fs::remove_file(&fresh);
    symlink(&version, &fresh)?;
    fs::rename(&fresh, place.join("..data"))?;
    link_names(place, files)?;
    if let Some(old) = current.as_deref().filter(|_| !is_current).and_then(version_name) {
        let _ = safe_path::remove(&place.join(old));
    }
    Ok(())
}

/// The version directory that `..data` points to. `None` for any other target, inside or outside
/// the volume, because the agent must not remove that.
fn version_name(link: &Path) -> Option<&OsStr> {
    let mut parts = link.components();
    let (Some(Component::Normal(name)), None) = (parts.next(), parts.next()) else { return None };
    name.as_encoded_bytes().starts_with(b"..").then_some(name)
}

/// Creates a symlink through `..data` for each top-level name, and removes stale symlinks.
fn link_names(place: &Path, files: &Files) -> io::Result<()> {
    let tops: std::collections::BTreeSet<&str> =
        files.keys().filter_map(|name| name.split('/').next()).collect();
    for top in &tops {
        let link = place.join(top);
        if fs::symlink_metadata(&link).is_err() {
            symlink(Path::new("..data").join(top), link)?;
        }
    }
    for entry in fs::read_dir(place)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // Keep entries that are not symlinks: they are mount points of nested volumes.
        if !name.starts_with("..") && !tops.contains(name.as_ref()) && entry.path().is_symlink() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn version_of(files: &Files) -> String {
    let mut all = Vec::new();
    for (name, (content, mode, _)) in files {
        for part in [name.as_bytes(), content, &mode.to_le_bytes()] {
            all.extend_from_slice(&(part.len() as u64).to_le_bytes());
            all.extend_from_slice(part);
        }
    }
    format!("..{:016x}", quorate_objects::fnv(&all))
}

/// Frees the emptyDirs, Secrets and tokens of a finished pod. Its termination messages are kept.
///
/// # Errors
/// If an unmount or removal fails.
pub fn release(data_dir: &Path, pod: &Pod) -> io::Result<()> {
    let uid = uid_of(pod);
    let in_memory = remove_from_memory(data_dir, uid);
    in_memory.and(safe_path::remove(&pod_dir(data_dir, uid).join(VOLUMES_DIR)))
}

/// Removes all of a pod's files and mounts from the node.
///
/// # Errors
/// If an unmount or removal fails.
pub fn remove(data_dir: &Path, uid: &str) -> io::Result<()> {
    let in_memory = remove_from_memory(data_dir, uid);
    in_memory.and(safe_path::remove(&pod_dir(data_dir, uid)))
}

/// Unmounts and removes the files of all pods of a stopped agent, and its memory directory.
///
/// # Errors
/// If an unmount or removal fails.
pub fn remove_all(data_dir: &Path) -> io::Result<()> {
    let mut result = Ok(());
    for memory in quorate_node_fs::possible_memory_dirs(data_dir) {
        result = result.and(remove_memory_dir(&memory));
    }
    for pod in fs::read_dir(data_dir.join(PODS_DIR)).into_iter().flatten().flatten() {
        result = result.and(remove(data_dir, &pod.file_name().to_string_lossy()));
    }
    result
}

fn remove_from_memory(data_dir: &Path, uid: &str) -> io::Result<()> {
    if let Some(memory) = paths::pod_memory(data_dir, uid) {
        mount_points::remove_all(&memory.join(MOUNTS_DIR))?;
        safe_path::remove(&memory)?;
    }
    safe_path::remove(&paths::shared_memory(uid))
}

fn remove_memory_dir(memory: &Path) -> io::Result<()> {
    // Another user's directory may contain links to mounts that are not ours.
    if quorate_node_fs::is_own_dir(memory) {
        for pod in fs::read_dir(memory.join(PODS_DIR)).into_iter().flatten().flatten() {
            mount_points::remove_all(&pod.path().join(MOUNTS_DIR))?;
        }
    }
    safe_path::remove(memory)
}

/// Removes the memory directories of agents whose data directory has been deleted.
fn remove_abandoned() {
    for memory in quorate_node_fs::abandoned_memory_dirs() {
        if let Err(error) = remove_memory_dir(&memory) {
            warn!(path = %memory.display(), %error, "failed to remove abandoned memory directory");
        }
    }
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;
