//! The three-way merge of `kubectl apply`, between the last applied manifest, the new manifest and
//! the live object. It sets the fields in the manifest, removes those dropped since the last apply,
//! and leaves everything else (defaults, status, fields set by others) alone.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use crate::Kind;
use crate::merge_keys::{self, ListRule};

/// The annotation that holds the last applied manifest.
pub const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Objects whose fields exclude each other, and lists of such objects. When one changes, it keeps
/// only the manifest's fields, because a default may contradict them.
const EXCLUSIVE: &[&str] = &["strategy", "updateStrategy", "volumes"];

/// Metadata that identifies the object or that the server maintains.
const SYSTEM_METADATA: &[&str] =
    &["name", "namespace", "uid", "resourceVersion", "creationTimestamp", "generation"];

/// The manifest with its own text in [`ANNOTATION`]: the object that an apply creates. A manifest
/// with malformed metadata is returned as it is, for validation to report.
#[must_use]
pub fn annotated(manifest: &Value) -> Value {
    let mut result = manifest.clone();
    let Some(annotations) = annotations(&mut result) else { return result };
    annotations.remove(ANNOTATION);
    let text = result.to_string() + "\n";
    result["metadata"]["annotations"][ANNOTATION] = text.into();
    result
}

fn annotations(object: &mut Value) -> Option<&mut Map<String, Value>> {
    let metadata = object.get_mut("metadata")?.as_object_mut()?;
    let annotations = metadata.entry("annotations").or_insert(Value::Null);
    if annotations.is_null() {
        *annotations = json!({});
    }
    annotations.as_object_mut()
}

/// The JSON merge patch that applies `manifest` to `live`, or `None` if they already agree. The
/// patch may still turn out to change nothing once its result is normalized.
#[must_use]
pub fn patch(kind: &Kind, live: &Value, manifest: &Value) -> Option<Value> {
    let last = live["metadata"]["annotations"][ANNOTATION].as_str();
    let last: Option<Value> = last.and_then(|text| serde_json::from_str(text).ok());
    let differ = Differ { strategic: !kind.is_custom() };
    let mut patch = differ.object("", last.as_ref(), &annotated(manifest), live);
    patch.remove("apiVersion");
    patch.remove("kind");
    if kind.has_status {
        patch.remove("status");
    }
    if let Some(metadata) = patch.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| !SYSTEM_METADATA.contains(&field.as_str()));
        if metadata.is_empty() {
            patch.remove("metadata");
        }
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// The object that [`patch`] would produce, before defaults and admission, or `None` if nothing
/// would change.
#[must_use]
pub fn preview(kind: &Kind, live: &Value, manifest: &Value) -> Option<Value> {
    let mut merged = live.clone();
    json_patch::merge(&mut merged, &patch(kind, live, manifest)?);
    let mut normalized = merged.clone();
    let unchanged = kind.default(&mut normalized).is_ok() && normalized == *live;
    (!unchanged).then_some(merged)
}

struct Differ {
    /// Whether the rules of built-in kinds apply. The lists of a custom resource are replaced as a
    /// whole, whatever their names.
    strategic: bool,
}

impl Differ {
    /// `parent` is the field that holds the object, or the list that it is an item of; "" at the top.
    fn object(
        &self,
        parent: &str,
        last: Option<&Value>,
        wanted: &Value,
        live: &Value,
    ) -> Map<String, Value> {
        let mut patch = Map::new();
        let Some(wanted) = wanted.as_object() else { return patch };
        for (field, want) in wanted {
            let last = last.map(|last| &last[field]);
            if let Some(change) = self.field(parent, field, last, want, &live[field]) {
                patch.insert(field.clone(), change);
            }
        }
        for (field, before) in last.and_then(Value::as_object).into_iter().flatten() {
            if !wanted.contains_key(field) && !before.is_null() && !live[field].is_null() {
                patch.insert(field.clone(), Value::Null);
            }
        }
        if self.strategic && !patch.is_empty() && EXCLUSIVE.contains(&parent) {
            let fields = live.as_object().into_iter().flat_map(Map::keys);
            let others = fields.filter(|field| !wanted.contains_key(*field));
            patch.extend(others.map(|field| (field.clone(), Value::Null)));
        }
        patch
    }

    /// The patch that turns `have` into `want`, if any is needed. A null removes the field.
    fn field(
        &self,
        parent: &str,
        field: &str,
        last: Option<&Value>,
        want: &Value,
        have: &Value,
    ) -> Option<Value> {
        match (want, have) {
            (Value::Object(_), Value::Object(_)) => {
                let inner = self.object(field, last, want, have);
                (!inner.is_empty()).then_some(Value::Object(inner))
            }
            (Value::Array(wanted), Value::Array(live)) => {
                let rule = merge_keys::rule(parent, field);
                let merged = match rule.filter(|_| self.strategic || parent == "metadata") {
                    Some(rule) => self.list(field, rule, last, wanted, live),
                    None => wanted.clone(),
                };
                (merged != *live).then_some(Value::Array(merged))
            }
            _ => (want != have).then(|| want.clone()),
        }
    }

    /// A merge patch replaces a list as a whole, so it must carry the merged list. Items with the
    /// same key are merged, which keeps their defaults.
    fn list(
        &self,
        field: &str,
        rule: &ListRule,
        last: Option<&Value>,
        wanted: &[Value],
        live: &[Value],
    ) -> Vec<Value> {
        let last_items = last.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let [last_by_key, wanted_by_key, live_by_key] =
            [last_items, wanted, live].map(|items| by_key(rule, items));
        // Repeated keys are legal in some lists, such as `env`. They are paired in order.
        let mut seen: HashMap<String, usize> = HashMap::new();
        let mut merged = Vec::with_capacity(wanted.len());
        for want in wanted {
            let key = rule.key(want);
            let nth = *seen.entry(key.clone()).and_modify(|count| *count += 1).or_default();
            let [before, have] = [&last_by_key, &live_by_key]
                .map(|items| items.get(&key).and_then(|same| same.get(nth).copied()));
            let Some(have) = have.filter(|have| have.is_object() && want.is_object()) else {
                merged.push(want.clone());
                continue;
            };
            let before = last.map(|_| before.unwrap_or(&Value::Null));
            let mut item = have.clone();
            json_patch::merge(&mut item, &Value::Object(self.object(field, before, want, have)));
            merged.push(item);
        }
        // Items that others added stay. Without a last manifest they cannot be told apart.
        if last.is_some() {
            let foreign = |item: &&Value| {
                let key = rule.key(item);
                !wanted_by_key.contains_key(&key) && !last_by_key.contains_key(&key)
            };
            merged.extend(live.iter().filter(foreign).cloned());
        }
        merged
    }
}

fn by_key<'a>(rule: &ListRule, items: &'a [Value]) -> HashMap<String, Vec<&'a Value>> {
    let mut index: HashMap<String, Vec<&Value>> = HashMap::new();
    for item in items {
        index.entry(rule.key(item)).or_default().push(item);
    }
    index
}

#[cfg(test)]
#[path = "last_applied_test.rs"]
mod tests;
