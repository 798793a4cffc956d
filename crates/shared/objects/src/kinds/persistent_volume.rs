//! PersistentVolume kind: defaults, validation and table columns.

use std::path::Path;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeSpec};
use serde_json::{Map, Value};

use super::persistent_volume_claim::{shown_modes, validate_modes, validate_size};
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::semantic;
use crate::validation::{names, pod_fields, pod_spec, ratchet};
use crate::values::quantity;

kind!(PersistentVolume {
    singular: "persistentvolume",
    short_names: &["pv"],
    has_status: true,
    on_restore: RollBack,
    columns: [
        "NAME",
        "CAPACITY",
        "ACCESS MODES",
        "RECLAIM POLICY",
        "STATUS",
        "CLAIM",
        "STORAGECLASS",
        "VOLUMEATTRIBUTESCLASS",
        "REASON",
        "AGE"
    ],
    wide: ["VOLUMEMODE"],
});

impl Typed for PersistentVolume {
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.volume_mode.get_or_insert_with(|| "Filesystem".into());
        pod_spec::default_text(&mut spec.persistent_volume_reclaim_policy, "Retain");
        quantity::canonicalize_list(&mut spec.capacity);
        if let Some(host) = &mut spec.host_path {
            host.type_.get_or_insert_default();
        }
        let status = self.status.get_or_insert_default();
        pod_spec::default_text(&mut status.phase, "Pending");
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = self.spec.clone().unwrap_or_default();
        let modes = spec.access_modes.unwrap_or_default();
        if modes.is_empty() {
            errors.required("spec.accessModes", "");
        }
        validate_modes(&modes, "spec.accessModes", errors);
        match spec.capacity.unwrap_or_default().get("storage") {
            None => errors.required("spec.capacity", ""),
            Some(size) => validate_size(&size.0, "spec.capacity[storage]", errors),
        }
        errors.one_of(
            "spec.persistentVolumeReclaimPolicy",
            spec.persistent_volume_reclaim_policy.as_deref(),
            &["Delete", "Recycle", "Retain"],
        );
        errors.one_of("spec.volumeMode", spec.volume_mode.as_deref(), &["Block", "Filesystem"]);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_source, errors);
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let (Some(new), Some(old)) = (&self.spec, &old.spec) else { return };
        let old_sources = sources(old);
        // A stored volume without exactly one source may be repaired.
        if old_sources.len() == 1 && !semantic::same(&sources(new), &old_sources) {
            let text = "spec.persistentvolumesource is immutable after creation";
            errors.forbidden("spec.persistentvolumesource", text);
        }
        errors.immutable("spec.volumeMode", &new.volume_mode, &old.volume_mode);
        if old.volume_attributes_class_name.is_some() && new.volume_attributes_class_name.is_none()
        {
            errors.forbidden("spec.volumeAttributesClassName", "may not be removed once set");
        }
        if old.node_affinity.is_some() {
            errors.immutable("spec.nodeAffinity", &new.node_affinity, &old.node_affinity);
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let status = self.status.clone().unwrap_or_default();
        let claim = spec.claim_ref.map(|claim| {
            let text = |text: Option<String>| text.unwrap_or_default();
            format!("{}/{}", text(claim.namespace), text(claim.name))
        });
        let deleting = self.metadata.deletion_timestamp.is_some();
        let phase = status.phase.unwrap_or_default();
        vec![
            spec.capacity.unwrap_or_default().remove("storage").map(|c| c.0).unwrap_or_default(),
            shown_modes(&spec.access_modes.unwrap_or_default()),
            spec.persistent_volume_reclaim_policy.unwrap_or_default(),
            if deleting { "Terminating".into() } else { phase },
            claim.unwrap_or_default(),
            spec.storage_class_name.unwrap_or_default(),
            spec.volume_attributes_class_name.unwrap_or_else(|| "<unset>".into()),
            status.reason.unwrap_or_default(),
            spec.volume_mode.unwrap_or_default(),
        ]
    }
}

/// The volume sources that are set, by field name.
fn sources(spec: &PersistentVolumeSpec) -> Map<String, Value> {
    const OTHER_OBJECTS: [&str; 3] = ["capacity", "claimRef", "nodeAffinity"];
    let text = serde_json::to_vec(spec).unwrap_or_default();
    let mut fields: Map<String, Value> = serde_json::from_slice(&text).unwrap_or_default();
    fields.retain(|name, value| value.is_object() && !OTHER_OBJECTS.contains(&name.as_str()));
    fields
}

/// The fields that each source requires.
const REQUIRED_FIELDS: [(&str, &str); 29] = [
    ("awsElasticBlockStore", "volumeID"),
    ("azureDisk", "diskName"),
    ("azureDisk", "diskURI"),
    ("azureFile", "secretName"),
    ("azureFile", "shareName"),
    ("cephfs", "monitors"),
    ("cinder", "volumeID"),
    ("csi", "driver"),
    ("csi", "volumeHandle"),
    ("flexVolume", "driver"),
    ("gcePersistentDisk", "pdName"),
    ("glusterfs", "endpoints"),
    ("glusterfs", "path"),
    ("hostPath", "path"),
    ("iscsi", "iqn"),
    ("iscsi", "targetPortal"),
    ("local", "path"),
    ("nfs", "path"),
    ("nfs", "server"),
    ("photonPersistentDisk", "pdID"),
    ("portworxVolume", "volumeID"),
    ("quobyte", "registry"),
    ("quobyte", "volume"),
    ("rbd", "image"),
    ("rbd", "monitors"),
    ("scaleIO", "gateway"),
    ("scaleIO", "system"),
    ("storageos", "volumeName"),
    ("vsphereVolume", "volumePath"),
];

fn validate_source(volume: &PersistentVolume, errors: &mut Errors) {
    let Some(spec) = &volume.spec else { return };
    let sources = sources(spec);
    if sources.is_empty() {
        errors.required("spec", "must specify a volume type");
    }
    for name in sources.keys().skip(1) {
        errors.forbidden(format!("spec.{name}"), "may not specify more than 1 volume type");
    }
    for (source, field) in REQUIRED_FIELDS {
        let value = sources.get(source).map(|set| &set[field]);
        if value.is_some_and(|v| v.is_null() || v == "" || v.as_array().is_some_and(Vec::is_empty))
        {
            errors.required(format!("spec.{source}.{field}"), "");
        }
    }
    if let Some(csi) = sources.get("csi").and_then(Value::as_object) {
        for (field, secret) in csi.iter().filter(|(field, _)| field.ends_with("SecretRef")) {
            let part = |name: &str| Some(secret[name].as_str().unwrap_or_default());
            errors.check(format!("spec.csi.{field}.name"), part("name"), names::dns1123_subdomain);
            let path = format!("spec.csi.{field}.namespace");
            errors.check(path, part("namespace"), names::dns1123_label);
        }
    }
    if spec.local.is_some() && spec.node_affinity.is_none() {
        errors.required("spec.nodeAffinity", "Local volume requires node affinity");
    }
}

/// Other rules that stored volumes may violate.
fn validate_ratcheted(volume: &PersistentVolume, errors: &mut Errors) {
    let Some(spec) = &volume.spec else { return };
    for name in spec.capacity.iter().flat_map(|all| all.keys()) {
        errors.one_of("spec.capacity", Some(name), &["storage"]);
    }
    let class = names::non_empty(&spec.storage_class_name);
    errors.check("spec.storageClassName", class, names::dns1123_subdomain);
    let attributes = spec.volume_attributes_class_name.as_deref();
    errors.check("spec.volumeAttributesClassName", attributes, names::dns1123_subdomain);
    if attributes.is_some() && spec.csi.is_none() {
        errors.required("spec.csi", "must be specified when volumeAttributesClassName is set");
    }
    if let Some(affinity) = &spec.node_affinity {
        let path = "spec.nodeAffinity.required";
        match &affinity.required {
            Some(selector) => pod_fields::validate_node_selector(selector, path, errors),
            None => errors.required(path, "must specify required node constraints"),
        }
    }
    if let Some(host) = &spec.host_path {
        errors.check("spec.hostPath.path", Some(&host.path), pod_spec::no_backsteps);
        errors.one_of("spec.hostPath.type", host.type_.as_deref(), &pod_spec::HOST_PATH_TYPES);
        let recycled = spec.persistent_volume_reclaim_policy.as_deref() == Some("Recycle");
        if recycled && Path::new(&host.path) == Path::new("/") {
            let text = "may not be 'Recycle' for a hostPath of '/'";
            errors.forbidden("spec.persistentVolumeReclaimPolicy", text);
        }
    }
    let local = spec.local.as_ref().map(|local| local.path.as_str());
    errors.check("spec.local.path", local, pod_spec::no_backsteps);
    if let Some(nfs) = spec.nfs.as_ref().filter(|nfs| !nfs.path.starts_with('/')) {
        errors.invalid("spec.nfs.path", &nfs.path, "must be an absolute path");
    }
    if let Some(csi) = spec.csi.as_ref().filter(|csi| !csi.driver.is_empty()) {
        let rule = |name: &str| names::dns1123_subdomain(&name.to_ascii_lowercase());
        errors.check("spec.csi.driver", Some(&csi.driver), rule);
        errors.max_bytes("spec.csi.driver", csi.driver.len(), 63);
    }
}

#[cfg(test)]
#[path = "persistent_volume_test.rs"]
mod tests;
