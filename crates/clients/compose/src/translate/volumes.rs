//! Named volumes, the mounts of a service, and file systems in memory.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use super::context::{Context, bytes};
use super::names;
use super::service::{Builder, VolumeMount};
use crate::model::{Mount, MountSource, Project, Service, Volume};

/// Annotation of a pod: the volumes that the agent fills from the image while they are empty.
const POPULATE_ANNOTATION: &str = "quorate.dev/populate-volumes";
pub(super) const CLAIM_KIND: &str = "PersistentVolumeClaim";
const SHARED_MEMORY: &str = "/dev/shm";

/// A PVC must request a size, although the default StorageClass does not enforce it.
#[must_use]
pub fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

/// The name of a volume's PVC: Docker's name of the volume, made valid.
pub fn claim_name(project: &Project, key: &str, volume: &Volume) -> String {
    match &volume.name {
        Some(name) => names::object(name),
        None if volume.external => names::object(key),
        None => names::dns_label(&format!("{}-{key}", project.name)),
    }
}

/// The directory of a volume that is a bind mount in disguise.
pub(super) fn bound_directory(volume: &Volume) -> Option<&Path> {
    let flags = volume.driver_opts.get("o")?;
    let is_bind = flags.split(',').all(|flag| ["bind", "rbind", "rw"].contains(&flag));
    let device = Path::new(volume.driver_opts.get("device")?);
    let is_local = volume.driver.is_none() && !volume.external;
    (is_local && is_bind && flags.contains("bind") && device.is_absolute()).then_some(device)
}

/// The keys of the named volumes that a service mounts.
pub fn named_volumes(service: &Service) -> impl Iterator<Item = &str> {
    service.volumes.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume { name, .. } => name.as_deref(),
        MountSource::Bind { .. } | MountSource::Tmpfs { .. } => None,
    })
}

/// The PVCs of the volumes that enabled services use.
pub(super) fn claims(context: &mut Context<'_>) -> Vec<Value> {
    let project = context.project;
    let used: BTreeSet<&str> = project.services.values().flat_map(named_volumes).collect();
    let mut claims = Vec::new();
    for (key, volume) in project.volumes.iter().filter(|(key, _)| used.contains(key.as_str())) {
        let Volume { name: _in_claim_name, external, driver, driver_opts, labels, origin } = volume;
        let name = claim_name(project, key, volume);
        if *external {
            context.require(CLAIM_KIND, &name, None);
        } else if bound_directory(volume).is_some() {
            if !labels.is_empty() {
                let message = "a directory on the node has no object to label";
                context.diagnostics.warning(origin.at("labels"), message, "remove the labels");
            }
        } else if driver.is_some() || !driver_opts.is_empty() {
            context.diagnostics.error(
                origin.at(if driver.is_some() { "driver" } else { "driver_opts" }),
                "volume drivers and their options belong to a StorageClass",
                "create a PersistentVolumeClaim of such a class, and declare the volume external",
            );
        } else {
            let mut claim = context.object(CLAIM_KIND, &name, &origin.location);
            context.add_labels(&mut claim["metadata"], labels, origin, "labels");
            claim["spec"] = claim_spec();
            claims.push(claim);
        }
    }
    claims
}

impl Builder<'_, '_> {
    /// Adds the file's mounts, and returns the volumes that are filled from the image.
    pub fn volumes(&mut self, mounts: &[Mount]) -> BTreeSet<String> {
        let mut populated = BTreeSet::new();
        for mount in mounts {
            let Mount { source, target, read_only, location } = mount;
            let plain = VolumeMount { target, read_only: *read_only, ..VolumeMount::default() };
            match source {
                MountSource::Volume { name, nocopy, subpath } => {
                    let sub_path = subpath.as_deref().filter(|path| !path.is_empty());
                    if sub_path
                        .is_some_and(|p| p.starts_with('/') || p.split('/').any(|c| c == ".."))
                    {
                        let message = "the subpath leaves the volume";
                        self.refuse(location, message, "use a relative path without '..'");
                    }
                    let volume = self.docker_volume(name.as_deref(), mount);
                    self.mount(VolumeMount { volume: &volume, sub_path, ..plain }, location);
                    if !nocopy {
                        populated.insert(volume);
                    }
                }
                MountSource::Bind { path, create_host_path, propagation } => {
                    self.bind(mount, path, *create_host_path, propagation.as_deref());
                }
                MountSource::Tmpfs { size, mode } => {
                    let volume = self.memory_volume(*size, *mode);
                    self.mount(VolumeMount { volume: &volume, ..plain }, location);
                }
            }
        }
        // A PVC is placed with the first pod that lists it, mounted or not. Otherwise two services
        // could place theirs on different nodes, and a third that needs both would never start.
        let group = self.context.sharing.group_of(&self.service.name);
        let claims = group.map(|group| Vec::from_iter(group.shared_claims().cloned()));
        for claim in claims.unwrap_or_default() {
            self.claim_volume(&claim);
        }
        populated
    }

    /// Has the agent fill these volumes from the image while they are empty.
    pub fn populate(&mut self, volumes: BTreeSet<String>) {
        if !volumes.is_empty() {
            let list = Vec::from_iter(volumes).join(",");
            self.metadata["annotations"][POPULATE_ANNOTATION] = json!(list);
        }
    }

    /// Adds a named or anonymous volume to the pod, and returns its name there.
    fn docker_volume(&mut self, key: Option<&str>, mount: &Mount) -> String {
        let project = self.context.project;
        let Some((key, volume)) = key.and_then(|key| project.volumes.get_key_value(key)) else {
            return self.anonymous_volume(&mount.target, &mount.location);
        };
        self.check_mount_source(volume.name.as_deref().unwrap_or_default(), &mount.location);
        match bound_directory(volume) {
            Some(path) => {
                self.host_path(path, Some("Directory"), self.shared(path, mount), &mount.location)
            }
            None => self.claim_volume(&claim_name(project, key, volume)),
        }
    }

    pub fn claim_volume(&mut self, claim: &str) -> String {
        self.add_volume("persistentVolumeClaim", json!({"claimName": claim}))
    }

    fn memory_volume(&mut self, size: Option<u64>, mode: Option<u32>) -> String {
        let mut source = json!({"medium": "Memory"});
        if let Some(size) = size.filter(|size| *size > 0) {
            source["sizeLimit"] = json!(bytes(size));
        }
        source["mode"] = json!(mode.unwrap_or(0o1777) & 0o1777);
        self.add_volume("emptyDir", source)
    }

    pub fn shared_memory(&mut self, size: Option<u64>) {
        let Some(size) = size.filter(|size| *size > 0) else { return };
        let at = self.at("shm_size");
        if self.is_mounted(SHARED_MEMORY) {
            return self.warn(at, "the mount at /dev/shm takes precedence", "remove shm_size");
        }
        let volume = self.memory_volume(Some(size), None);
        let mount = VolumeMount { volume: &volume, target: SHARED_MEMORY, ..Default::default() };
        self.mount(mount, at);
    }
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;
