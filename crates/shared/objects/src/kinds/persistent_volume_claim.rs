//! PersistentVolumeClaim kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, TypedLocalObjectReference,
    TypedObjectReference,
};

use crate::domain::{storage, volume_access};
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::semantic;
use crate::validation::{names, pod_spec, ratchet};
use crate::values::quantity::{Quantity, canonicalize_list};

kind!(PersistentVolumeClaim {
    singular: "persistentvolumeclaim",
    short_names: &["pvc"],
    has_status: true,
    on_restore: RollBack,
    columns: [
        "NAME",
        "STATUS",
        "VOLUME",
        "CAPACITY",
        "ACCESS MODES",
        "STORAGECLASS",
        "VOLUMEATTRIBUTESCLASS",
        "AGE"
    ],
    wide: ["VOLUMEMODE"],
});

impl Typed for PersistentVolumeClaim {
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.volume_mode.get_or_insert_with(|| "Filesystem".into());
        if let Some(resources) = &mut spec.resources {
            canonicalize_list(&mut resources.requests);
            canonicalize_list(&mut resources.limits);
        }
        // A StatefulSet's claim template, which has no uid, stays as written.
        if self.metadata.uid.is_some() {
            mirror_data_source(spec);
        }
        let status = self.status.get_or_insert_default();
        pod_spec::default_text(&mut status.phase, "Pending");
    }

    fn validate(&self, errors: &mut Errors) {
        validate_spec(self, "spec", errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let (Some(new), Some(old_spec)) = (&self.spec, &old.spec) else { return };
        let mut allowed = old_spec.clone();
        let mut new = new.clone();
        mirror_data_source(&mut new);
        mirror_data_source(&mut allowed);
        // Binding sets the volume, once. A move or a restore replaces it while the PVC is held.
        let is_held = volume_access::hold_of(old).is_some() && storage::volume_of(self).is_some();
        if is_held || allowed.volume_name.as_deref().unwrap_or_default().is_empty() {
            allowed.volume_name.clone_from(&new.volume_name);
        }
        if allowed.storage_class_name.is_none() {
            allowed.storage_class_name.clone_from(&new.storage_class_name);
        }
        let bound = old.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
        if bound {
            let requests = new.resources.as_ref().and_then(|all| all.requests.as_ref());
            if let Some(size) = requests.and_then(|requests| requests.get("storage")) {
                let resources = allowed.resources.get_or_insert_default();
                resources.requests.get_or_insert_default().insert("storage".into(), size.clone());
            }
            allowed.volume_attributes_class_name.clone_from(&new.volume_attributes_class_name);
            validate_resize(self, old, errors);
        }
        if !semantic::same(&new, &allowed) {
            errors.forbidden(
                "spec",
                "spec is immutable after creation except resources.requests and \
                 volumeAttributesClassName for bound claims",
            );
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let status = self.status.clone().unwrap_or_default();
        let bound = spec.volume_name.as_deref().is_some_and(|name| !name.is_empty());
        let capacity = status.capacity.unwrap_or_default().remove("storage").filter(|_| bound);
        let modes = status.access_modes.filter(|_| bound).unwrap_or_default();
        let phase = status.phase.unwrap_or_default();
        let deleting = self.metadata.deletion_timestamp.is_some();
        vec![
            if deleting { "Terminating".into() } else { phase },
            spec.volume_name.unwrap_or_default(),
            capacity.map(|capacity| capacity.0).unwrap_or_default(),
            shown_modes(&modes),
            spec.storage_class_name.unwrap_or_default(),
            spec.volume_attributes_class_name.unwrap_or_else(|| "<unset>".into()),
            spec.volume_mode.unwrap_or_default(),
        ]
    }
}

/// Fills in `dataSource` from `dataSourceRef`, or the reverse for the kinds that Kubernetes knows.
fn mirror_data_source(spec: &mut PersistentVolumeClaimSpec) {
    match (spec.data_source.clone(), spec.data_source_ref.clone()) {
        (Some(TypedLocalObjectReference { api_group, kind, name }), None) => {
            let known = matches!(
                (api_group.as_deref().unwrap_or_default(), kind.as_str()),
                ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
            );
            spec.data_source_ref =
                known.then_some(TypedObjectReference { api_group, kind, name, namespace: None });
        }
        (None, Some(TypedObjectReference { api_group, kind, name, namespace: None })) => {
            spec.data_source = Some(TypedLocalObjectReference { api_group, kind, name });
        }
        _ => {}
    }
}

/// Rules that stored claims may violate.
fn validate_ratcheted(claim: &PersistentVolumeClaim, errors: &mut Errors) {
    let Some(mut spec) = claim.spec.clone() else { return };
    for (path, class) in [
        ("spec.storageClassName", &spec.storage_class_name),
        ("spec.volumeAttributesClassName", &spec.volume_attributes_class_name),
    ] {
        errors.check(path, names::non_empty(class), names::dns1123_subdomain);
    }
    mirror_data_source(&mut spec);
    let Some(source) = &spec.data_source_ref else { return };
    for (field, value) in [("kind", &source.kind), ("name", &source.name)] {
        errors.not_empty(format!("spec.dataSourceRef.{field}"), value);
    }
    let group = names::non_empty(&source.api_group);
    errors.check("spec.dataSourceRef.apiGroup", group, names::dns1123_subdomain);
    if group.is_none() && source.kind != "PersistentVolumeClaim" {
        let text = "must be 'PersistentVolumeClaim' when apiGroup is not set";
        errors.invalid("spec.dataSourceRef.kind", &source.kind, text);
    }
    if let Some(local) = &spec.data_source
        && (&local.api_group, &local.kind, &local.name)
            != (&source.api_group, &source.kind, &source.name)
    {
        errors.invalid("spec.dataSource", local, "must match dataSourceRef");
    }
}

/// A request may be lowered only to take back an expansion that has not happened.
fn validate_resize(new: &PersistentVolumeClaim, old: &PersistentVolumeClaim, errors: &mut Errors) {
    let requested = |claim: &PersistentVolumeClaim| {
        let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
        Quantity::parse(&requests.get("storage")?.0).ok()
    };
    let capacity = old.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
    let capacity = capacity.and_then(|size| Quantity::parse(&size.0).ok());
    if requested(new) < requested(old) && requested(new) <= capacity {
        let text = "field can not be less than status.capacity";
        errors.forbidden("spec.resources.requests.storage", text);
    }
}

const MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Checks a claim's spec at `path`.
pub(super) fn validate_spec(claim: &PersistentVolumeClaim, path: &str, errors: &mut Errors) {
    let spec = claim.spec.clone().unwrap_or_default();
    let modes = spec.access_modes.unwrap_or_default();
    if modes.is_empty() {
        errors.required(format!("{path}.accessModes"), "at least 1 access mode is required");
    }
    validate_modes(&modes, &format!("{path}.accessModes"), errors);
    errors.one_of(
        format!("{path}.volumeMode"),
        spec.volume_mode.as_deref(),
        &["Block", "Filesystem"],
    );
    if let Some(selector) = &spec.selector {
        crate::selector::validate(selector, &format!("{path}.selector"), errors);
    }
    let requests = spec.resources.and_then(|resources| resources.requests).unwrap_or_default();
    let path = format!("{path}.resources");
    match requests.get("storage") {
        None => errors.required(format!("{path}[storage]"), ""),
        Some(size) => validate_size(&size.0, &format!("{path}[storage]"), errors),
    }
}

pub(super) fn validate_size(size: &str, path: &str, errors: &mut Errors) {
    match Quantity::parse(size) {
        Err(error) => errors.invalid(path, size, error.to_string()),
        Ok(parsed) if parsed <= Quantity::default() => {
            errors.invalid(path, size, "must be greater than zero");
        }
        Ok(_) => {}
    }
}

pub(super) fn validate_modes(modes: &[String], path: &str, errors: &mut Errors) {
    for mode in modes {
        errors.one_of(path, Some(mode), &MODES);
    }
    if modes.len() > 1 && modes.iter().any(|mode| mode == "ReadWriteOncePod") {
        errors.forbidden(path, "may not use ReadWriteOncePod with other access modes");
    }
}

/// `RWO,ROX`: in kubectl's order.
pub(super) fn shown_modes(modes: &[String]) -> String {
    let short = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    let has = |mode: &str| modes.iter().any(|given| given == mode);
    let shown = short.into_iter().filter(|(mode, _)| has(mode)).map(|(_, short)| short);
    shown.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
#[path = "persistent_volume_claim_test.rs"]
mod tests;
