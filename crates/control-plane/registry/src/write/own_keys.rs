//! Write rules of Quorate's own annotations and labels, for what comes from a client. `old` is null
//! for a new object.

use quorate_objects::own_keys::{TABLE, Writer, is_listed};
use quorate_objects::volume_access::{HOLD, HOLDER_IMAGE, OPERATION_LABEL};
use quorate_objects::volume_backup::{RESTORE, Record, STATUS};
use quorate_objects::{FieldError, Invalid, Kind, kinds};
use serde_json::{Map, Value};

use super::prepare::set_or_remove;
use crate::warnings::Warnings;

/// Gives the keys that only masters write their stored values. An error would break the tools that
/// replace an object, or apply an exported one.
pub(super) fn protect(kind: &Kind, new: &mut Value, old: &Value, warnings: &Warnings) {
    let (Some(new), old) = (new.get_mut("metadata"), &old["metadata"]) else { return };
    let rows =
        TABLE.iter().filter(|row| matches!(row.writer, Writer::Masters | Writer::MastersRemovable));
    for row in rows.filter(|row| !kind.is_custom() && is_listed(kind.kind, row.kinds)) {
        let Some(field) = row.field() else { continue };
        for name in row.names.split(' ') {
            let (given, stored) = (new[field][name].as_str(), old[field][name].as_str());
            let is_damaged = |text| name == STATUS && serde_json::from_str::<Record>(text).is_err();
            if given.is_none()
                && (row.writer == Writer::MastersRemovable || stored.is_some_and(is_damaged))
            {
                continue;
            }
            let request = &new[field][RESTORE];
            if name == STATUS && request.is_string() && *request != old[field][RESTORE] {
                // The CLI writes this with its request, or it would report the previous one's error.
                let cleared = stored.and_then(without_restore_error);
                set(new, field, name, cleared.as_deref().or(stored));
            } else if given != stored {
                if given.is_some() {
                    warnings.add(&format!(
                        "metadata.{field}[{name}] is ignored: only the masters write it"
                    ));
                }
                set(new, field, name, stored);
            }
        }
    }
}

fn without_restore_error(record: &str) -> Option<String> {
    let mut record: Map<String, Value> = serde_json::from_str(record).ok()?;
    record.remove("restoreError")?;
    Some(Value::Object(record).to_string())
}

fn set(meta: &mut Value, field: &str, name: &str, value: Option<&str>) {
    let mut entries = meta[field].as_object().cloned().unwrap_or_default();
    match value {
        Some(value) => entries.insert(name.to_owned(), value.into()),
        None => entries.remove(name),
    };
    set_or_remove(meta, field, (!entries.is_empty()).then_some(Value::Object(entries)));
}

/// Keeps a client from using the exemptions of volume operations, whose marks anyone can set. A new
/// pod is checked before webhooks see it, because they may add containers to a real holder pod.
pub(super) fn check(kind: &Kind, new: &Value, old: &Value) -> Result<(), Invalid> {
    let error = if *kind == kinds::POD && is_false_holder(new) && !is_false_holder(old) {
        let text = format!("every container of such a pod must have the image {HOLDER_IMAGE}");
        FieldError::forbidden(format!("metadata.labels[{OPERATION_LABEL}]"), text)
    } else if *kind == kinds::PERSISTENT_VOLUME_CLAIM && rebinds_held_claim(new, old) {
        FieldError::forbidden("spec.volumeName", "is immutable once it is set")
    } else {
        return Ok(());
    };
    Err(Invalid::new(kind, new["metadata"]["name"].as_str().unwrap_or_default(), vec![error]))
}

fn is_false_holder(pod: &Value) -> bool {
    let lists = ["containers", "initContainers"].into_iter();
    let mut containers = lists.filter_map(|list| pod["spec"][list].as_array()).flatten();
    pod["metadata"]["labels"].get(OPERATION_LABEL).is_some()
        && containers.any(|container| container["image"] != HOLDER_IMAGE)
}

/// Validation allows this, for the leader's swap.
fn rebinds_held_claim(new: &Value, old: &Value) -> bool {
    let bound = old["spec"]["volumeName"].as_str().filter(|name| !name.is_empty());
    old["metadata"]["annotations"][HOLD].is_string()
        && bound.is_some_and(|name| new["spec"]["volumeName"] != name)
}

#[cfg(test)]
#[path = "own_keys_test.rs"]
mod tests;
