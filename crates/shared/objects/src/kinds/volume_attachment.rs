//! VolumeAttachment kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeSpec;
use k8s_openapi::api::storage::v1::VolumeAttachment;

use super::csi_driver::validate_driver_name;
use super::persistent_volume_claim::validate_modes;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names;

kind!(VolumeAttachment {
    singular: "volumeattachment",
    has_status: true,
    // An attachment that vanished would never be detached.
    on_restore: Keep,
    columns: ["NAME", "ATTACHER", "PV", "NODE", "ATTACHED", "AGE"],
});

impl Typed for VolumeAttachment {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        validate_driver_name(&spec.attacher, "spec.attacher", errors);
        errors.check("spec.nodeName", Some(spec.node_name.as_str()), names::dns1123_subdomain);
        let one_source = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
        match (spec.source.persistent_volume_name.as_deref(), &spec.source.inline_volume_spec) {
            (None, None) => errors.required("spec.source", one_source),
            (Some(_), Some(_)) => errors.forbidden("spec.source", one_source),
            (None, Some(inline)) => validate_inline(inline, errors),
            (name, None) => {
                errors.check("spec.source.persistentVolumeName", name, names::dns1123_subdomain)
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("spec", &self.spec, &old.spec);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = &self.spec;
        vec![
            spec.attacher.clone(),
            spec.source.persistent_volume_name.clone().unwrap_or_default(),
            spec.node_name.clone(),
            self.status.as_ref().is_some_and(|status| status.attached).to_string(),
        ]
    }
}

/// An inline volume is a CSI volume without the fields that bind or reclaim a PV.
fn validate_inline(spec: &PersistentVolumeSpec, errors: &mut Errors) {
    let at = |field: &str| format!("spec.source.inlineVolumeSpec.{field}");
    let modes = spec.access_modes.as_deref().unwrap_or_default();
    if modes.is_empty() {
        errors.required(at("accessModes"), "");
    }
    validate_modes(modes, &at("accessModes"), errors);
    match &spec.csi {
        None => errors.required(at("csi"), "an inline volume must be a CSI volume"),
        Some(csi) => {
            validate_driver_name(&csi.driver, &at("csi.driver"), errors);
            errors.not_empty(at("csi.volumeHandle"), &csi.volume_handle);
        }
    }
    let policy = names::non_empty(&spec.persistent_volume_reclaim_policy);
    errors.one_of(at("persistentVolumeReclaimPolicy"), policy, &["Retain"]);
    errors.one_of(at("volumeMode"), spec.volume_mode.as_deref(), &["Filesystem"]);
    for (field, is_set) in [
        ("capacity", spec.capacity.as_ref().is_some_and(|capacity| !capacity.is_empty())),
        ("claimRef", spec.claim_ref.is_some()),
        ("nodeAffinity", spec.node_affinity.is_some()),
        ("storageClassName", names::non_empty(&spec.storage_class_name).is_some()),
    ] {
        if is_set {
            errors.forbidden(at(field), "may not be set for an inline volume");
        }
    }
}
