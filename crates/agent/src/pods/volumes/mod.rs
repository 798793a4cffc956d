//! Pod volumes on the node's file system: emptyDir, hostPath, ConfigMap, Secret, downward API and
//! projected volumes.
//!
//! Files are updated atomically, as in Kubernetes: each version is written to its own directory,
//! and the `..data` symlink is then swapped, so a reader never sees a mix of versions.

pub mod claims;
pub mod disk;
pub mod paths;
pub mod safe_path;
pub mod service_account;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink,
};
use std::path::{Component, Path, PathBuf};

use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, KeyToPath, Pod, Volume};

use self::paths::{in_memory, memory_dir, pod_dir};
use super::env::{NodeValues, field};
use crate::assignments::lookup::Lookup;
use crate::data_dir::PRIVATE_DIR_MODE;
use crate::runtime::MountSource;

/// Mode of files from ConfigMaps when the pod names none.
const DEFAULT_MODE: i32 = 0o644;

/// Is it made of files that the node writes, and writes again when they change?
#[must_use]
pub fn has_files(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
}

/// Makes or refreshes all volumes but those of claims; answers where each is.
///
/// # Errors
/// When a source is missing or of a kind that we do not know, or the disk refuses.
pub fn prepare(
    data_dir: &Path,
    pod: &Pod,
    lookup: &dyn Lookup,
    node: &NodeValues,
    tokens: &service_account::TokenFiles,
) -> Result<BTreeMap<String, MountSource>, String> {
    each(data_dir, Sources { pod, lookup, node, tokens }).collect()
}

/// Refreshes all volumes, whatever becomes of the others. Answers what is missing or wrong: the
/// containers that run keep what they have.
pub fn refresh(
    data_dir: &Path,
    pod: &Pod,
    lookup: &dyn Lookup,
    node: &NodeValues,
    tokens: &service_account::TokenFiles,
) -> Vec<String> {
    each(data_dir, Sources { pod, lookup, node, tokens }).filter_map(Result::err).collect()
}

/// Makes or refreshes one volume after the other, as far as it is asked for them.
fn each(
    data_dir: &Path,
    sources: Sources<'_>,
) -> impl Iterator<Item = Result<(String, MountSource), String>> {
    let pod = sources.pod;
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let base = pod_dir(data_dir, uid).join("volumes");
    let own = |v: &&Volume| v.persistent_volume_claim.is_none() && v.ephemeral.is_none();
    let volumes = pod.spec.iter().flat_map(|s| s.volumes.iter().flatten()).filter(own);
    volumes.map(move |volume| match one(&base, uid, volume, &sources) {
        Ok(place) => Ok((volume.name.clone(), MountSource::Path(place))),
        Err(error) => Err(format!("volume \"{}\": {error}", volume.name)),
    })
}

fn one(base: &Path, uid: &str, volume: &Volume, sources: &Sources<'_>) -> Result<PathBuf, String> {
    if let Some(host) = &volume.host_path {
        return host_path(Path::new(&host.path), host.type_.as_deref().unwrap_or_default());
    }
    let place = base.join(&volume.name);
    if let Some(empty) = &volume.empty_dir {
        let mut place = place;
        if in_memory(empty) {
            let folder = memory_dir(uid);
            make_private(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
            place = folder.join(&volume.name);
        }
        return make_empty_dir(sources.pod, &place).map(|()| place).map_err(|e| e.to_string());
    }
    let files = files(volume, sources)?;
    let files = files.ok_or("this volume type is not supported")?;
    write_files(&place, &files, disk::fs_group(sources.pod)).map_err(|e| e.to_string())?;
    Ok(place)
}

/// Makes a directory, where everybody may make some, that nobody else gets into.
fn make_private(folder: &Path) -> io::Result<()> {
    match fs::DirBuilder::new().mode(PRIVATE_DIR_MODE).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let found = fs::symlink_metadata(folder)?;
    if !found.is_dir() || found.uid() != nix::unistd::geteuid().as_raw() {
        return Err(io::Error::other(
            "it exists but is not a directory owned by the agent; remove it",
        ));
    }
    fs::set_permissions(folder, fs::Permissions::from_mode(PRIVATE_DIR_MODE))
}

fn make_empty_dir(pod: &Pod, place: &Path) -> io::Result<()> {
    if place.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(place)?;
    // Any user of any container may write, as Kubernetes has it.
    fs::set_permissions(place, fs::Permissions::from_mode(0o777))?;
    disk::apply_fs_group(pod, place)
}

/// Checks or makes what a volume of the node's own files leads to.
///
/// # Errors
/// When it is not of that kind.
pub fn host_path(path: &Path, kind: &str) -> Result<PathBuf, String> {
    let shown = path.display();
    match kind {
        "DirectoryOrCreate" => {
            fs::create_dir_all(path).map_err(|e| format!("failed to create {shown}: {e}"))?;
        }
        "FileOrCreate" if !path.exists() => {
            fs::write(path, []).map_err(|e| format!("failed to create {shown}: {e}"))?;
        }
        "Directory" if !path.is_dir() => return Err(format!("{shown} is not a directory")),
        "File" if !path.is_file() => return Err(format!("{shown} is not a file")),
        _ => {}
    }
    Ok(path.to_owned())
}

/// Name in the volume, content, mode.
type Files = BTreeMap<String, (Vec<u8>, i32)>;

fn files(volume: &Volume, sources: &Sources<'_>) -> Result<Option<Files>, String> {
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
            let token = token.ok_or("the service account token is not available yet")?;
            all.insert(source.path.clone(), (token.clone()?.into_bytes(), mode));
        }
    }
    Ok(Some(all))
}

/// Where files come from.
struct Sources<'a> {
    pod: &'a Pod,
    lookup: &'a dyn Lookup,
    node: &'a NodeValues,
    tokens: &'a service_account::TokenFiles,
}

impl Sources<'_> {
    fn namespace(&self) -> &str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    fn config_map(
        &self,
        name: &str,
        items: Option<&[KeyToPath]>,
        mode: i32,
        optional: Option<bool>,
    ) -> Result<Files, String> {
        let Some(found) = self.lookup.config_map(self.namespace(), name) else {
            return missing(optional, format!("configmap \"{name}\" not found"));
        };
        let mut data: BTreeMap<String, Vec<u8>> =
            found.data.unwrap_or_default().into_iter().map(|(k, v)| (k, v.into_bytes())).collect();
        data.extend(found.binary_data.unwrap_or_default().into_iter().map(|(k, v)| (k, v.0)));
        select(data, items, mode, optional)
    }

    fn secret(
        &self,
        name: &str,
        items: Option<&[KeyToPath]>,
        mode: i32,
        optional: Option<bool>,
    ) -> Result<Files, String> {
        let Some(found) = self.lookup.secret(self.namespace(), name) else {
            return missing(optional, format!("secret \"{name}\" not found"));
        };
        let data = found.data.unwrap_or_default().into_iter().map(|(k, v)| (k, v.0)).collect();
        select(data, items, mode, optional)
    }

    fn downward(&self, items: &[DownwardAPIVolumeFile], mode: i32) -> Result<Files, String> {
        let mut files = Files::new();
        for item in items {
            let Some(reference) = &item.field_ref else {
                return Err("downwardAPI volumes support only fieldRef".into());
            };
            let text = field(self.pod, &reference.field_path, self.node)?;
            files.insert(item.path.clone(), (text.into_bytes(), item.mode.unwrap_or(mode)));
        }
        Ok(files)
    }
}

fn missing(optional: Option<bool>, message: String) -> Result<Files, String> {
    if optional == Some(true) { Ok(Files::new()) } else { Err(message) }
}

/// All keys, or those that `items` names.
fn select(
    mut data: BTreeMap<String, Vec<u8>>,
    items: Option<&[KeyToPath]>,
    mode: i32,
    optional: Option<bool>,
) -> Result<Files, String> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        return Ok(data.into_iter().map(|(key, value)| (key, (value, mode))).collect());
    };
    let mut files = Files::new();
    for item in items {
        match data.remove(&item.key) {
            Some(value) => {
                files.insert(item.path.clone(), (value, item.mode.unwrap_or(mode)));
            }
            None if optional == Some(true) => {}
            None => return Err(format!("key \"{}\" not found", item.key)),
        }
    }
    Ok(files)
}

/// Writes one version of the files, unless it is there already. The group, when there is one, may
/// read them.
fn write_files(place: &Path, files: &Files, group: Option<u32>) -> io::Result<()> {
    if files.keys().any(|name| Path::new(name).is_absolute() || name.contains("..")) {
        return Err(io::Error::other("a file's path must stay inside the volume"));
    }
    let version = format!("..{:016x}", quorate_objects::fnv(&encode(files)));
    fs::create_dir_all(place)?;
    let current = fs::read_link(place.join("..data")).ok();
    if current.as_deref() == Some(Path::new(&version)) {
        return Ok(());
    }
    let folder = place.join(&version);
    safe_path::remove(&folder)?;
    fs::create_dir(&folder)?;
    for (name, (content, mode)) in files {
        let path = folder.join(name);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&path, content)?;
        let readable = if group.is_some() { 0o440 } else { 0 };
        let mode = fs::Permissions::from_mode(mode.unsigned_abs() | readable);
        fs::set_permissions(&path, mode)?;
        lchown(&path, None, group)?;
    }
    let fresh = place.join("..data_new");
    let _ = fs::remove_file(&fresh);
    symlink(&version, &fresh)?;
    fs::rename(&fresh, place.join("..data"))?;
    link_names(place, files)?;
    if let Some(old) = current.as_deref().and_then(version_name) {
        let _ = safe_path::remove(&place.join(old));
    }
    Ok(())
}

/// The name of the version that `..data` leads to. Whatever else it leads to, in the volume or out
/// of it, is not ours to remove.
fn version_name(link: &Path) -> Option<&OsStr> {
    let mut parts = link.components();
    let (Some(Component::Normal(name)), None) = (parts.next(), parts.next()) else { return None };
    name.as_encoded_bytes().starts_with(b"..").then_some(name)
}

/// One link for each name at the top, through `..data`; links of names that went are removed.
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
        if !name.starts_with("..") && !tops.contains(name.as_ref()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn encode(files: &Files) -> Vec<u8> {
    let mut all = Vec::new();
    for (name, (content, mode)) in files {
        for part in [name.as_bytes(), content, &mode.to_le_bytes()] {
            all.extend_from_slice(&(part.len() as u64).to_le_bytes());
            all.extend_from_slice(part);
        }
    }
    all
}

/// Removes everything that a pod had on the node's disk.
///
/// # Errors
/// When the disk refuses.
pub fn remove(data_dir: &Path, uid: &str) -> io::Result<()> {
    let on_disk = safe_path::remove(&pod_dir(data_dir, uid));
    on_disk.and(safe_path::remove(&memory_dir(uid)))
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;
