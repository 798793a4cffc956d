//! Finds the defaults that must be pruned together with a manager's fields.
//!
//! Defaults have no owner, so dropping a probe from a configuration would leave an invalid probe
//! with only `periodSeconds` and the like. Kubernetes removes every unowned field below a dropped
//! one. Here controllers and gRPC clients also write unowned fields, so a whole value is removed
//! only if defaulting the manager's own fields reproduces it.

use std::collections::BTreeMap;

use quorate_objects::Kind;
use serde_json::Value;

use super::set::{Element, FieldSet};
use super::shape::{SchemaCursor, element};

/// Adds to `gone` the values of `live` that consist only of the `owned` fields and their defaults.
pub(super) fn include(gone: &mut FieldSet, live: &Value, owned: &FieldSet, top: SchemaCursor<'_>) {
    let text = |field: &str| live[field].as_str().unwrap_or_default();
    let kind = Kind::by_gvk(text("apiVersion"), text("kind"));
    let Some(kind) = kind.filter(|_| !gone.is_empty()) else { return };
    let mut reproduced = extract(live, owned, top);
    for field in ["apiVersion", "kind"] {
        reproduced[field] = live[field].clone();
    }
    if kind.default(&mut reproduced).is_ok() {
        mark_equal(gone, live, &reproduced, top);
    }
}

/// The part of `value` that is in `fields`.
fn extract(value: &Value, fields: &FieldSet, place: SchemaCursor<'_>) -> Value {
    match value {
        Value::Object(map) if !fields.children.is_empty() => {
            let kept = map.iter().filter_map(|(name, inner)| {
                let below = fields.children.get(&Element::field(name))?;
                Some((name.clone(), extract(inner, below, place.child(name))))
            });
            Value::Object(kept.collect())
        }
        Value::Array(items) if !fields.children.is_empty() => {
            let shape = place.shape(value);
            let kept = items.iter().filter_map(|item| {
                let below = fields.children.get(&element(&shape, item).ok()?)?;
                Some(extract(item, below, place.item()))
            });
            Value::Array(kept.collect())
        }
        _ => value.clone(),
    }
}

/// Marks the fields on the paths of `gone` that are equal in both values. Pruning still keeps a
/// marked field while a manager owns anything in it.
fn mark_equal(gone: &mut FieldSet, live: &Value, reproduced: &Value, place: SchemaCursor<'_>) {
    let [live_items, reproduced_items] = [live, reproduced].map(|list| items_of(list, place));
    for (id, below) in &mut gone.children {
        if let Element::Field(name) = id {
            if let (Some(one), Some(other)) = (live.get(name), reproduced.get(name)) {
                below.own |= one == other;
                mark_equal(below, one, other, place.child(name));
            }
        } else if let (Some(one), Some(other)) = (live_items.get(id), reproduced_items.get(id)) {
            mark_equal(below, one, other, place.item());
        }
    }
}

fn items_of<'a>(list: &'a Value, place: SchemaCursor<'_>) -> BTreeMap<Element, &'a Value> {
    let shape = place.shape(list);
    let items = list.as_array().into_iter().flatten();
    items.filter_map(|item| Some((element(&shape, item).ok()?, item))).collect()
}
