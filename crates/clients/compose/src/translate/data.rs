//! Data placement: which services must run on one node because they share data, and the PVCs that
//! keep them there.
//!
//! A writable directory has a *pin*: a PVC that pods list but never mount. The scheduler places it
//! with the first of them, and its PV's node affinity then holds all others, for as long as it exists.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_objects::compose::{PROJECT_LABEL, is_data_path};
use quorate_objects::storage::LOCAL_CLASS;
use quorate_objects::volume_protection::PINNED_PATH;
use serde_json::{Value, json};

use super::volumes::{bound_directory, claim_name, named_volumes};
use super::{DataGroup, DockerVolume, names};
use crate::model::{Mode, Mount, MountSource, Project, Service, Volume};
use crate::{FileKind, Files};

/// Whether a path is among the files of the project in `directory`.
#[must_use]
pub fn is_in_project(path: &Path, directory: &Path) -> bool {
    directory.parent().is_some() && path.starts_with(directory)
}

/// The pin of a directory. `project` is the value of [`PROJECT_LABEL`].
#[must_use]
pub fn pin(project: &str, namespace: &str, path: &Path) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {
            "name": pin_name(project, path),
            "namespace": namespace,
            "labels": {PROJECT_LABEL: project},
            "annotations": {PINNED_PATH: path.display().to_string()},
        },
        "spec": {
            // The default class may be one whose volumes are not bound to a node.
            "storageClassName": LOCAL_CLASS,
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Ki"}},
        },
    })
}

fn pin_name(project: &str, path: &Path) -> String {
    let hint = path.file_name().unwrap_or_default().to_string_lossy();
    let hash = names::hash(&format!("{project}:{}", path.display()));
    names::dns_label(&format!("{project}-pin-{hint}-{hash}"))
}

/// The host path of a mount, if it can hold data.
fn data_path<'a>(project: &'a Project, mount: &'a Mount, files: &dyn Files) -> Option<&'a Path> {
    let path = match &mount.source {
        MountSource::Bind { path, .. } => path.as_path(),
        MountSource::Volume { name, .. } => bound_directory(project.volumes.get(name.as_ref()?)?)?,
        MountSource::Tmpfs { .. } => return None,
    };
    let is_special = || files.metadata(path).is_ok_and(|found| found.kind == FileKind::Other);
    (is_data_path(path) && !is_special()).then_some(path)
}

/// Something that is on one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Store<'a> {
    /// The key of a named volume.
    Volume(&'a str),
    Directory(&'a Path),
}

/// The data that a project's services share.
pub(super) struct Sharing {
    /// The outermost paths that services write to.
    written: BTreeSet<PathBuf>,
    /// Every service is in exactly one group.
    pub groups: Vec<DataGroup>,
}

impl Sharing {
    pub fn new(project: &Project, files: &dyn Files) -> Self {
        // A global service has its own directories on each node.
        let mounts = |service| {
            let service: &Service = service;
            service.volumes.iter().filter(move |_| service.deploy.mode != Mode::Global)
        };
        let writable = project.services.values().flat_map(mounts).filter(|mount| !mount.read_only);
        let all: BTreeSet<&Path> = writable.filter_map(|m| data_path(project, m, files)).collect();
        let outermost =
            all.iter().filter(|path| !path.ancestors().skip(1).any(|a| all.contains(a)));
        let written: BTreeSet<PathBuf> = outermost.map(|path| path.to_path_buf()).collect();

        let mut sets: Vec<(Vec<&Service>, BTreeSet<Store<'_>>)> = Vec::new();
        for service in project.services.values() {
            let paths = mounts(service).filter_map(|mount| data_path(project, mount, files));
            let directories = paths.flat_map(|path| overlapping(&written, path));
            let is_own = |volume: &Volume| !volume.external && bound_directory(volume).is_none();
            let volumes =
                named_volumes(service).filter(|key| project.volumes.get(*key).is_some_and(is_own));
            let mut stores: BTreeSet<_> =
                volumes.map(Store::Volume).chain(directories.map(Store::Directory)).collect();
            let (joined, apart): (Vec<_>, Vec<_>) =
                sets.into_iter().partition(|(_, other)| !other.is_disjoint(&stores));
            let mut services = Vec::new();
            for (others, mut more) in joined {
                services.extend(others);
                stores.append(&mut more);
            }
            services.push(service);
            sets = apart;
            sets.push((services, stores));
        }
        let groups =
            sets.iter().map(|(services, stores)| group(project, services, stores)).collect();
        Self { written, groups }
    }

    /// Whether a service writes to this path, or to one above or below it.
    pub fn is_written(&self, path: &Path) -> bool {
        is_data_path(path) && overlapping(&self.written, path).next().is_some()
    }

    pub fn group_of(&mut self, service: &str) -> Option<&mut DataGroup> {
        self.groups.iter_mut().find(|group| group.services.contains(service))
    }
}

fn overlapping<'a>(paths: &'a BTreeSet<PathBuf>, path: &Path) -> impl Iterator<Item = &'a Path> {
    let above = path.ancestors().skip(1).filter_map(|ancestor| paths.get(ancestor));
    let below = paths.range(path.to_owned()..).take_while(move |other| other.starts_with(path));
    above.chain(below).map(PathBuf::as_path)
}

fn group(project: &Project, services: &[&Service], stores: &BTreeSet<Store<'_>>) -> DataGroup {
    let mut group = DataGroup {
        services: services.iter().map(|service| service.name.clone()).collect(),
        directories: BTreeMap::new(),
        volumes: Vec::new(),
        anonymous: Vec::new(),
    };
    for store in stores {
        match *store {
            Store::Directory(path) => {
                let claim = pin_name(&names::project_label(&project.name), path);
                group.directories.insert(path.to_owned(), claim);
            }
            Store::Volume(key) => group.volumes.extend(project.volumes.get(key).map(|volume| {
                let name = volume.name.clone().unwrap_or_else(|| format!("{}_{key}", project.name));
                DockerVolume { name, claim: claim_name(project, key, volume) }
            })),
        }
    }
    group
}

#[cfg(test)]
#[path = "data_test.rs"]
mod tests;
