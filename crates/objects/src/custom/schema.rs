//! Schema-driven pruning and defaulting of custom resources.
//!
//! The schema is kept as the JSON that the CRD contains.

use std::sync::Arc;

use serde_json::Value;

use super::validator::Validator;
use crate::error::Errors;

/// Schemas within schemas that are looked at; deeper ones are refused with their definition.
pub(super) const MAX_DEPTH: usize = 64;

/// Defaults added to one object, as JSON. Each item of a list gets its own copy. This is more than
/// the store accepts, so an object that reaches it is refused as too large.
const MAX_DEFAULT_BYTES: usize = 2 << 20;

/// Top-level fields that are checked for every object, independently of its schema.
pub(super) const COMMON_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// The schema of one version of a custom kind, ready for use.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    pub root: Arc<Value>,
}

impl Schema {
    pub fn new(root: Value) -> Self {
        Self { root: Arc::new(root) }
    }

    /// Removes what the schema does not know, and nulls that it does not allow.
    pub fn prune(&self, object: &mut Value) {
        let Some(map) = object.as_object_mut() else { return };
        let kept: Vec<(String, Value)> =
            COMMON_FIELDS.into_iter().filter_map(|field| map.remove_entry(field)).collect();
        prune(object, &self.root, 0);
        if let Some(map) = object.as_object_mut() {
            map.extend(kept);
        }
    }

    /// Fills in what was left out.
    pub fn default(&self, object: &mut Value) {
        default(object, &self.root, 0, &mut 0);
    }

    /// Checks everything but the metadata, which is checked alike for all kinds.
    pub fn validate(&self, object: &Value, errors: &mut Errors) {
        Validator::default().validate(object, &self.root, "", errors);
    }
}

fn prune(value: &mut Value, schema: &Value, depth: usize) {
    if depth > MAX_DEPTH {
        return;
    }
    match value {
        Value::Object(map) => {
            let keep = schema["x-kubernetes-preserve-unknown-fields"] == true;
            let embedded = schema["x-kubernetes-embedded-resource"] == true;
            let more = schema.get("additionalProperties");
            let known = |field: &str| schema["properties"].get(field);
            map.retain(|field, value| {
                let inner = known(field).or(more.filter(|more| more.is_object()));
                match inner {
                    Some(inner) => !value.is_null() || inner["nullable"] == true,
                    None => {
                        keep || more == Some(&Value::Bool(true))
                            || (embedded && COMMON_FIELDS.contains(&field.as_str()))
                    }
                }
            });
            for (field, value) in map {
                if let Some(inner) = known(field).or(more.filter(|more| more.is_object())) {
                    prune(value, inner, depth + 1);
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                prune(item, &schema["items"], depth + 1);
            }
        }
        _ => {}
    }
}

fn default(value: &mut Value, schema: &Value, depth: usize, added: &mut usize) {
    if depth > MAX_DEPTH || *added > MAX_DEFAULT_BYTES {
        return;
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
