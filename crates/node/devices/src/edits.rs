//! Conversion of the plugins' answers into parts of a container's spec. No I/O.

use std::collections::BTreeMap;

use quorate_objects::pod_extensions::{DevicePath, DeviceRequest};
use quorate_proto::device_plugin::ContainerEdits;
use quorate_runtime::{Bind, ContainerSpec};

use crate::error::DeviceError;

/// Annotations with this prefix list CDI names, for runtimes that predate the field.
const CDI_ANNOTATION: &str = "cdi.k8s.io/";

/// What a container gets from all of its plugins. Mounts and files are keyed by their path in the
/// container, because a plugin may repeat them for each device, which Docker refuses.
#[derive(Debug, Default)]
pub struct Edits {
    ids: BTreeMap<String, Vec<String>>,
    env: BTreeMap<String, String>,
    mounts: BTreeMap<String, Bind>,
    files: BTreeMap<String, DevicePath>,
    cdi: Vec<String>,
    /// The keys of the annotations that do not reach the runtime.
    pub ignored: Vec<String>,
}

impl Edits {
    pub(crate) fn add(
        &mut self,
        resource: &str,
        ids: Vec<String>,
        answer: ContainerEdits,
        has_cdi: bool,
    ) -> Result<(), DeviceError> {
        let mut cdi: Vec<String> = answer.cdi_devices.into_iter().map(|one| one.name).collect();
        for (key, value) in answer.annotations {
            if key.starts_with(CDI_ANNOTATION) {
                cdi.extend(value.split(',').map(str::to_owned));
            } else {
                self.ignored.push(key);
            }
        }
        if let Some(name) = cdi.first().filter(|_| !has_cdi) {
            return Err(DeviceError::NoCdi { resource: resource.to_owned(), name: name.clone() });
        }
        self.cdi.extend(cdi);
        self.cdi.sort();
        self.cdi.dedup();
        self.ids.insert(resource.to_owned(), ids);
        self.env.extend(answer.env);
        for mount in answer.mounts {
            let bind =
                Bind::of_path(mount.host_path.into(), &mount.container_path, mount.read_only);
            self.mounts.insert(mount.container_path, Bind { relabel: false, ..bind });
        }
        for file in answer.files {
            let (source, target) = (file.host_path, file.container_path);
            let path = DevicePath { source, target: target.clone(), permissions: file.permissions };
            self.files.insert(target, path);
        }
        Ok(())
    }

    /// A plugin's variable replaces the pod's, because it may select the devices.
    pub fn apply(self, spec: &mut ContainerSpec) {
        spec.env
            .retain(|one| one.split_once('=').is_none_or(|(key, _)| !self.env.contains_key(key)));
        spec.env.extend(self.env.iter().map(|(key, value)| format!("{key}={value}")));
        spec.binds.extend(self.mounts.into_values());
        let security = &mut spec.security;
        security.devices.paths.extend(self.files.into_values());
        if !self.cdi.is_empty() {
            let (driver, ids) = ("cdi".to_owned(), self.cdi);
            security.devices.requests.push(DeviceRequest { driver, ids, ..Default::default() });
        }
        security.allocated = self.ids;
    }
}

#[cfg(test)]
#[path = "edits_test.rs"]
mod tests;
