//! The labels and annotations that a client's write to the `status` subresource may change.

use quorate_objects::load_balancer::SOURCE_RANGES;
use quorate_objects::{Invalid, Kind, kinds};
use serde_json::Value;

use super::prepare::set_or_remove;
use crate::warnings::Warnings;

const FIELDS: [&str; 2] = ["labels", "annotations"];

/// Whether Kubernetes lets a status write of this kind change `field` of the metadata.
fn is_open(kind: &Kind, field: &str) -> bool {
    match kind.kind {
        _ if kind.is_custom() => false,
        "APIService"
        | "CustomResourceDefinition"
        | "FlowSchema"
        | "PriorityLevelConfiguration"
        | "ServiceCIDR"
        | "ValidatingAdmissionPolicy"
        | "VolumeAttachment" => false,
        "Deployment" => field == "annotations",
        _ => FIELDS.contains(&field),
    }
}

/// Whether a key controls the cluster, so that changing it takes the permission to write the object.
fn is_reserved(kind: &Kind, key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else { return false };
    domain == "quorate.dev"
        || domain.ends_with(".quorate.dev")
        || (*kind == kinds::POD && domain == "container.apparmor.security.beta.kubernetes.io")
        || (*kind == kinds::SERVICE && key == SOURCE_RANGES)
        || (*kind == kinds::NAMESPACE
            && (domain == "pod-security.kubernetes.io" || key == "kubernetes.io/metadata.name"))
}

/// Gives `stored` the labels and annotations of `given`, as far as a status write may change them.
pub(super) fn take(kind: &Kind, stored: &mut Value, given: &Value, warnings: &Warnings) {
    for field in FIELDS.into_iter().filter(|field| is_open(kind, field)) {
        // Programs written against release 0.2 send a status without the metadata.
        if given["metadata"][field].is_null() {
            continue;
        }
        let mut entries = stored["metadata"][field].as_object().cloned().unwrap_or_default();
        entries.retain(|key, _| is_reserved(kind, key));
        for (key, value) in given["metadata"][field].as_object().into_iter().flatten() {
            if !is_reserved(kind, key) {
                entries.insert(key.clone(), value.clone());
            } else if entries.get(key) != Some(value) {
                warnings.add(&format!(
                    "metadata.{field}[{key}] is ignored in a status write; update the object itself"
                ));
            }
        }
        let before = stored["metadata"][field].as_object();
        if before.map_or(!entries.is_empty(), |before| *before != entries) {
            let content = (!entries.is_empty()).then_some(Value::Object(entries));
            set_or_remove(&mut stored["metadata"], field, content);
        }
    }
}

/// Removes from a configuration that is applied to the status the metadata that it may not own:
/// all of it, unless `open`.
pub(crate) fn restrict(kind: &Kind, applied: &mut Value, open: bool) {
    let Some(meta) = applied.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    meta.retain(|field, content| {
        let Some(entries) = content.as_object_mut() else { return false };
        entries.retain(|key, _| !is_reserved(kind, key));
        open && is_open(kind, field) && !entries.is_empty()
    });
}

/// Validates the labels and annotations if they have changed. Faults elsewhere in the stored object
/// do not block a status write.
pub(super) fn validate(kind: &Kind, new: &Value, old: &Value) -> Result<(), Invalid> {
    if FIELDS.into_iter().all(|field| new["metadata"][field] == old["metadata"][field]) {
        return Ok(());
    }
    let Err(mut invalid) = kind.validate_update(new, old) else { return Ok(()) };
    invalid.errors.retain(|error| {
        let path = error.path.trim_start_matches("metadata.");
        FIELDS.into_iter().any(|field| path.starts_with(field))
    });
    if invalid.errors.is_empty() { Ok(()) } else { Err(invalid) }
}

#[cfg(test)]
#[path = "status_metadata_test.rs"]
mod tests;
