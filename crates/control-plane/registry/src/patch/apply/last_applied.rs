//! Migration from client-side `kubectl apply` to `kubectl apply --server-side`.
//!
//! Client-side apply records its configuration in an annotation; server-side apply takes over the
//! fields listed there without conflicts. Follows `lastappliedmanager.go` and
//! `lastappliedupdater.go` of Kubernetes.

use quorate_objects::last_applied::ANNOTATION as LAST_APPLIED;
use serde_json::Value;

use super::managed::Writer;
use super::merge::{compare, fields_of};
use super::set::FieldSet;

/// kubectl's default field manager. Any other manager name opts out of the migration.
const KUBECTL: &str = "kubectl";
/// The validation limit on the total size of an object's annotations, in bytes.
const ANNOTATIONS_MAX: usize = 256 * 1024;

/// The fields that the writer may take over without a conflict: those whose live value still
/// matches the annotation.
pub(super) fn inherited(live: &Value, writer: &Writer<'_>) -> FieldSet {
    let none = FieldSet::default();
    let text = live["metadata"]["annotations"][LAST_APPLIED].as_str();
    let Some(text) = text.filter(|_| writer.manager == KUBECTL) else { return none };
    let Ok(last) = serde_json::from_str::<Value>(text) else { return none };
    if last["apiVersion"] != writer.api_version {
        return none;
    }
    let Ok(said) = fields_of(&last, writer.place) else { return none };
    let since = compare(&last, live, writer.place);
    said.difference(&since.changed).difference(&since.removed)
}

/// Keeps an existing annotation up to date, so that client-side `kubectl apply` still works.
pub(super) fn remember(object: &mut Value, applied: &Value, writer: &Writer<'_>) {
    let annotations = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    let Some(annotations) = annotations.filter(|_| writer.manager == KUBECTL) else { return };
    if annotations.get(LAST_APPLIED).is_none_or(|text| text == "") {
        return;
    }
    annotations.remove(LAST_APPLIED);
    let mut applied = applied.clone();
    let own = applied.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    if let Some(own) = own {
        own.remove(LAST_APPLIED);
    }
    let text = applied.to_string() + "\n";
    let length = |value: &Value| value.as_str().map_or(0, str::len);
    let others: usize = annotations.iter().map(|(key, value)| key.len() + length(value)).sum();
    // Drop an oversized annotation instead of failing: large objects are a reason to use
    // server-side apply.
    if others + LAST_APPLIED.len() + text.len() <= ANNOTATIONS_MAX {
        annotations.insert(LAST_APPLIED.into(), text.into());
    }
}

#[cfg(test)]
#[path = "last_applied_test.rs"]
mod tests;
