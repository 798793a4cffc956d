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

/// As whom kubectl applies unless it is told another name, which opts out of all this.
const KUBECTL: &str = "kubectl";
/// What validation allows all annotations of an object together, in bytes.
const ANNOTATIONS_MAX: usize = 256 * 1024;

/// The fields that the writer may change though others own them: what the annotation says and is
/// still so.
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

/// Keeps the annotation up to date, if there is one, for those who go on with `kubectl apply`.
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
    // What is too large for it is a reason to apply on the server's side: it must not fail there.
    if others + LAST_APPLIED.len() + text.len() <= ANNOTATIONS_MAX {
        annotations.insert(LAST_APPLIED.into(), text.into());
    }
}

#[cfg(test)]
#[path = "last_applied_test.rs"]
mod tests;
