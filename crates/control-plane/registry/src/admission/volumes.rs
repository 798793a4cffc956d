//! Admission of PVC expansion, and warnings about storage settings that will not be applied.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use quorate_objects::{Typed, csi, kinds, storage};
use serde_json::Value;

use crate::cache::Cache;
use crate::object::Object;
use crate::warnings::Warnings;

fn get<T: Typed>(cache: &Cache, name: &str) -> Option<Arc<T>> {
    cache.get(T::kind(), "", name)?.typed().ok()
}

fn volume_of(cache: &Cache, claim: &PersistentVolumeClaim) -> Option<Arc<PersistentVolume>> {
    get(cache, storage::volume_of(claim)?)
}

/// Why an update may not raise a PVC's request. Only CSI volumes are checked: earlier releases
/// accept a larger request for the others, whose size is not enforced.
pub(super) fn expansion_error(cache: &Cache, old: &Value, new: &Value) -> Option<String> {
    let old = PersistentVolumeClaim::from_value(old).ok()?;
    let new = PersistentVolumeClaim::from_value(new).ok()?;
    let volume = volume_of(cache, &old)?;
    if storage::requested(&new) <= storage::requested(&old) || csi::source(&volume).is_none() {
        return None;
    }
    let class = storage::class_of(&old).and_then(|name| get::<StorageClass>(cache, name));
    let allowed = class.is_some_and(|class| class.allow_volume_expansion == Some(true));
    let text = "only dynamically provisioned pvc can be resized and the storageclass that \
                provisions the pvc must support resize; set allowVolumeExpansion in it";
    (!allowed).then(|| text.to_owned())
}

/// Adds the warnings for an object that a client has written.
pub(super) fn warn(cache: &Cache, object: &Object, warnings: &Warnings) {
    if *object.kind == kinds::PERSISTENT_VOLUME_CLAIM
        && let Ok(claim) = object.typed::<PersistentVolumeClaim>()
    {
        warn_claim(cache, &claim, warnings);
    } else if *object.kind == kinds::CSI_DRIVER
        && let Ok(driver) = object.typed::<CSIDriver>()
    {
        if driver.spec.se_linux_mount == Some(true) {
            warnings
                .add("spec.seLinuxMount has no effect: no SELinux context is passed to drivers");
        }
        if driver.spec.node_allocatable_update_period_seconds.is_some() {
            warnings.add(
                "spec.nodeAllocatableUpdatePeriodSeconds has no effect: a node's volume limit is \
                 read when the driver registers",
            );
        }
    }
}

fn warn_claim(cache: &Cache, claim: &PersistentVolumeClaim, warnings: &Warnings) {
    let volume = volume_of(cache, claim);
    let without_csi = match &volume {
        Some(volume) => csi::source(volume).is_none(),
        None => storage::class_of(claim)
            .and_then(|name| get::<StorageClass>(cache, name))
            .is_some_and(|class| class.provisioner == storage::PROVISIONER),
    };
    if !without_csi {
        return;
    }
    if volume.is_some_and(|volume| storage::requested(claim) > storage::capacity(&volume)) {
        warnings.add(
            "spec.resources.requests.storage exceeds the volume's capacity, and only CSI volumes \
             are expanded",
        );
    }
    let class = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_ref());
    if class.is_some_and(|name| !name.is_empty()) {
        warnings.add("spec.volumeAttributesClassName has no effect: only CSI drivers apply it");
    }
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;
