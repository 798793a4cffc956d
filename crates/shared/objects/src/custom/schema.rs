//! Schema-driven pruning and defaulting of custom resources.
//!
//! The schema is kept as the JSON that the CRD contains.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use serde_json::{Map, Value};

use super::validator::Validator;
use crate::error::Errors;

/// Schemas within schemas that are looked at; deeper ones are refused with their definition.
pub(super) const MAX_DEPTH: usize = 64;

/// Defaults added to one object, as JSON. Each item of a list gets its own copy. This is more than
/// the store accepts, so an object that reaches it is refused as too large.
const MAX_DEFAULT_BYTES: usize = 2 << 20;

/// Top-level fields that are checked for every object, independently of its schema.
pub(super) const COMMON_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// The fields of ObjectMeta.
const METADATA_FIELDS: [&str; 15] = [
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "labels",
    "managedFields",
    "name",
    "namespace",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The schema of one version of a custom resource, ready for use.
#[derive(Debug)]
pub(crate) struct Schema {
    pub root: Arc<Value>,
    /// A hash of the defaults and their paths; 0 if there are none.
    pub defaults_hash: u64,
    is_retired: bool,
}

impl Schema {
    pub fn new(root: Value) -> Self {
        Self { defaults_hash: hash_defaults(&root, 0), root: Arc::new(root), is_retired: false }
    }

    /// Stands in for a freed schema in requests that outlast their version. It prunes nothing and
    /// accepts no new content, so they can neither lose fields nor skip validation.
    pub fn retired() -> Self {
        let root =
            serde_json::json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        Self { is_retired: true, ..Self::new(root) }
    }

    /// Removes what the schema does not know, and nulls that it does not allow.
    pub fn prune(&self, object: &mut Value) {
        let Some(map) = object.as_object_mut() else { return };
        let kept: Vec<(String, Value)> =
            COMMON_FIELDS.into_iter().filter_map(|field| map.remove_entry(field)).collect();
        prune(object, &self.root, false, 0);
        if let Some(map) = object.as_object_mut() {
            map.extend(kept);
        }
    }

    /// Fills in what was left out, or is null without being nullable. Returns whether there was
    /// anything.
    pub fn default(&self, object: &mut Value) -> bool {
        let mut added = 0;
        if self.defaults_hash != 0 {
            default(object, &self.root, 0, &mut added);
        }
        added > 0
    }

    /// Checks everything but the metadata, which is checked alike for all kinds.
    pub fn validate(&self, object: &Value, errors: &mut Errors) {
        self.validate_change(object, None, errors);
    }

    /// [`Self::validate`] of what differs from `old`. CEL rules run only on an object that fits the
    /// schema, whose types they rely on.
    pub fn validate_change(&self, object: &Value, old: Option<&Value>, errors: &mut Errors) {
        // An update of the metadata alone, such as the removal of a finalizer, is always possible.
        if old.is_some_and(|old| content(old).eq(content(object))) {
            return;
        }
        if self.is_retired {
            let version = object["apiVersion"].as_str().unwrap_or_default();
            errors.invalid("apiVersion", version, "this version is no longer served");
            return;
        }
        let before = errors.0.len();
        Validator::default().validate(object, old, &self.root, "", errors);
        if errors.0.len() == before {
            for error in crate::cel::validate_rules(&self.root, object, old) {
                errors.push(error);
            }
        }
    }
}

/// `path` is a hash of the schema's path.
fn hash_defaults(schema: &Value, path: u64) -> u64 {
    let below = |text: &str| {
        let mut hasher = DefaultHasher::new();
        (path, text).hash(&mut hasher);
        hasher.finish()
    };
    let mut sum = schema.get("default").map_or(0, |given| below(&given.to_string()));
    for (field, inner) in schema["properties"].as_object().into_iter().flatten() {
        sum = sum.wrapping_add(hash_defaults(inner, below(field)));
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get(keyword) {
            sum = sum.wrapping_add(hash_defaults(inner, !below(keyword)));
        }
    }
    sum
}

fn content(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let fields = object.as_object().into_iter().flatten();
    fields.filter(|(field, _)| !COMMON_FIELDS.contains(&field.as_str()))
}

/// `in_preserved_list` passes `x-kubernetes-preserve-unknown-fields` from a list to its items.
fn prune(value: &mut Value, schema: &Value, in_preserved_list: bool, depth: usize) {
    if depth > MAX_DEPTH {
        return;
    }
    let keep = in_preserved_list || schema["x-kubernetes-preserve-unknown-fields"] == true;
    match value {
        Value::Object(map) => {
            let embedded = schema["x-kubernetes-embedded-resource"] == true;
            let more = schema.get("additionalProperties");
            let known = |field: &str| schema["properties"].get(field);
            let common = |field: &str| embedded && COMMON_FIELDS.contains(&field);
            map.retain(|field, value| {
                let inner = known(field).or(more.filter(|more| more.is_object()));
                match inner {
                    Some(inner) => {
                        // A map's key would not come back with the default, as a property does.
                        let awaits_default = || known(field).is_none() && has_default(inner);
                        !value.is_null() || inner["nullable"] == true || awaits_default()
                    }
                    None => keep || more == Some(&Value::Bool(true)) || common(field),
                }
            });
            if embedded && let Some(Value::Object(metadata)) = map.get_mut("metadata") {
                normalize_metadata(metadata);
            }
            for (field, value) in map.iter_mut().filter(|(field, _)| !common(field)) {
                if let Some(inner) = known(field).or(more.filter(|more| more.is_object())) {
                    prune(value, inner, false, depth + 1);
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                prune(item, &schema["items"], keep, depth + 1);
            }
        }
        _ => {}
    }
}

/// Treats an embedded resource's metadata as ObjectMeta: unknown and null fields are dropped, and
/// a null label or annotation is empty.
fn normalize_metadata(metadata: &mut Map<String, Value>) {
    metadata.retain(|field, value| !value.is_null() && METADATA_FIELDS.contains(&field.as_str()));
    for field in ["annotations", "labels"] {
        let Some(Value::Object(texts)) = metadata.get_mut(field) else { continue };
        for text in texts.values_mut().filter(|text| text.is_null()) {
            *text = "".into();
        }
    }
}

fn has_default(schema: &Value) -> bool {
    !schema["default"].is_null()
}

fn default(value: &mut Value, schema: &Value, depth: usize, added: &mut usize) {
    if depth > MAX_DEPTH || *added > MAX_DEFAULT_BYTES {
        return;
    }
    if value.is_null() && schema["nullable"] != true && has_default(schema) {
        value.clone_from(&schema["default"]);
        *added += value.to_string().len();
    }
    match value {
        Value::Object(map) => {
            for (field, inner) in schema["properties"].as_object().into_iter().flatten() {
                if let Some(given) = inner.get("default").filter(|_| !map.contains_key(field)) {
                    *added += field.len() + given.to_string().len() + r#""":"#.len();
                    map.insert(field.clone(), given.clone());
                }
            }
            for (field, value) in map {
                // `fill_defaults` puts a null in place of the metadata, to keep defaults out of it.
                if depth == 0 && field == "metadata" && value.is_null() {
                    continue;
                }
                let own = schema["properties"].get(field);
                let inner = own.or_else(|| schema.get("additionalProperties"));
                if let Some(inner) = inner.filter(|inner| inner.is_object()) {
                    default(value, inner, depth + 1, added);
                }
            }
        }
        Value::Array(items) if schema["items"].is_object() => {
            for item in items {
                default(item, &schema["items"], depth + 1, added);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
#[path = "schema_test.rs"]
mod tests;
