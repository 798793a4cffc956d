//! Equality that ignores the order of lists whose `x-kubernetes-list-type` is `set` or `map`.

use std::collections::HashMap;
use std::sync::Arc;

use cel::Value;
use cel::objects::Key;
use serde_json::Value as Json;

use super::meter::Meter;
use super::values::{as_optional, property};

/// The unordered lists among the variables. A CEL list cannot carry a mark, so they are known by
/// their addresses; holding a reference keeps an address from being reused.
#[derive(Clone, Default)]
pub(super) struct UnorderedLists(HashMap<usize, Arc<Vec<Value>>>);

impl UnorderedLists {
    /// Adds the unordered lists within a value that has this schema.
    pub fn collect(&mut self, value: &Value, schema: &Json) {
        match value {
            Value::List(items) if schema.is_object() => {
                if matches!(schema["x-kubernetes-list-type"].as_str(), Some("set" | "map")) {
                    self.0.insert(Arc::as_ptr(items).addr(), Arc::clone(items));
                }
                for item in items.iter() {
                    self.collect(item, &schema["items"]);
                }
            }
            Value::Map(map) if schema.is_object() => {
                for (key, value) in map.map.iter() {
                    if let Key::String(name) = key {
                        self.collect(value, property(schema, name));
                    }
                }
            }
            _ => {}
        }
    }

    /// Compares values that have been weighed. As in Kubernetes, the left one decides whether
    /// order matters.
    pub fn equal(&self, left: &Value, right: &Value, meter: &mut Meter) -> Result<bool, String> {
        match (left, right) {
            (Value::List(left), Value::List(right)) if left.len() == right.len() => {
                let unordered = self.0.contains_key(&Arc::as_ptr(left).addr());
                for (item, opposite) in left.iter().zip(right.iter()) {
                    let found = self.equal(item, opposite, meter)?
                        || (unordered && self.contains(right, item, meter)?);
                    if !found {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Value::Map(left), Value::Map(right)) if left.map.len() == right.map.len() => {
                for (key, value) in left.map.iter() {
                    let Some(other) = right.map.get(key) else { return Ok(false) };
                    if !self.equal(value, other, meter)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            _ => match (as_optional(left), as_optional(right)) {
                (Some(Some(left)), Some(Some(right))) => self.equal(left, right, meter),
                _ => Ok(left == right),
            },
        }
    }

    fn contains(&self, items: &[Value], item: &Value, meter: &mut Meter) -> Result<bool, String> {
        for other in items {
            meter.weigh(other)?;
            if self.equal(item, other, meter)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
