//! Structured merge and diff: pure functions that list a configuration's fields, and merge, compare
//! and prune objects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::set::{Element, FieldSet};
use super::shape::{SchemaCursor, Shape, element};

/// An applied configuration that cannot be merged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {problem}")]
pub(crate) struct MergeError {
    pub path: String,
    pub problem: String,
}

impl MergeError {
    /// The error as seen from one `step` further up.
    fn below(mut self, step: &str) -> Self {
        self.path.insert_str(0, step);
        self
    }
}

/// The fields of a configuration: its leaves, empty objects and lists, and items of lists.
///
/// # Errors
/// If a list item has no key, or two items have the same key.
pub(crate) fn fields_of(value: &Value, place: SchemaCursor<'_>) -> Result<FieldSet, MergeError> {
    let shape = place.shape(value);
    match (value, &shape) {
        (Value::Object(map), Shape::Granular) if !map.is_empty() => {
            let mut set = FieldSet::default();
            for (name, value) in map {
                let below = fields_of(value, place.child(name))
                    .map_err(|error| error.below(&format!(".{name}")))?;
                set.insert(Element::field(name), below);
            }
            Ok(set)
        }
        (Value::Array(items), Shape::Set | Shape::Keys(_)) if !items.is_empty() => {
            let mut set = FieldSet::default();
            for item in items {
                let wrong = |problem: String| MergeError { path: String::new(), problem };
                let element = element(&shape, item).map_err(wrong)?;
                if set.children.contains_key(&element) {
                    let name =
                        FieldSet { own: false, children: [(element, FieldSet::leaf())].into() };
                    let name = name.paths().concat();
                    return Err(wrong(format!("duplicate entries for key {name}")));
                }
                let mut below = match shape {
                    Shape::Keys(_) => {
                        fields_of(item, place.item()).map_err(|error| error.below("[]"))?
                    }
                    _ => FieldSet::default(),
                };
                below.own = true;
                set.insert(element, below);
            }
            Ok(set)
        }
        _ => Ok(FieldSet::leaf()),
    }
}

/// Merges `applied` into `live`.
pub(crate) fn merge(live: &Value, applied: &Value, place: SchemaCursor<'_>) -> Value {
    let shape = place.shape(applied);
    match (live, applied, &shape) {
        (Value::Object(old), Value::Object(new), Shape::Granular) => {
            let mut out = old.clone();
            for (name, value) in new {
                let merged = match old.get(name) {
                    Some(old) => merge(old, value, place.child(name)),
                    None => value.clone(),
                };
                out.insert(name.clone(), merged);
            }
            Value::Object(out)
        }
        (Value::Array(old), Value::Array(new), Shape::Set | Shape::Keys(_)) => {
            Value::Array(merge_lists(old, new, place, &shape))
        }
        _ => applied.clone(),
    }
}

/// Orders items as structured-merge-diff (`typed/merge.go`) does. Applied items keep the applied
/// order. The live list is walked alongside, and a live-only item is emitted when the walk passes
/// it.
fn merge_lists(old: &[Value], new: &[Value], place: SchemaCursor<'_>, shape: &Shape) -> Vec<Value> {
    // `fields_of` has already rejected items without a key, so the fallback identity is the item's
    // value.
    let name = |item: &Value| element(shape, item).unwrap_or(Element::Item(item.to_string()));
    let applied: Vec<Element> = new.iter().map(name).collect();
    let live: BTreeMap<Element, &Value> = old.iter().map(|item| (name(item), item)).collect();
    let wanted: BTreeSet<&Element> = applied.iter().collect();
    let mut shared = applied.iter().filter(|id| live.contains_key(*id)).peekable();
    let mut rest = old.iter().peekable();
    let mut out = Vec::with_capacity(old.len() + new.len());
    for (item, id) in new.iter().zip(&applied) {
        while let Some(other) = rest.peek() {
            let other_id = name(other);
            if !wanted.contains(&other_id) {
                out.push((*other).clone());
            } else if shared.peek() == Some(&&other_id) && other_id != *id {
                // `item` is new, and precedes the next item that is in both lists.
                break;
            }
            rest.next();
            if other_id == *id {
                break;
            }
        }
        shared.next_if_eq(&id);
        match live.get(id) {
            Some(live) if *shape != Shape::Set => out.push(merge(live, item, place.item())),
            _ => out.push(item.clone()),
        }
    }
    out.extend(rest.filter(|other| !wanted.contains(&name(other))).cloned());
    out
}

/// The difference between two versions of an object.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Difference {
    /// Added or modified fields.
    pub changed: FieldSet,
    pub removed: FieldSet,
}

/// Compares two versions of an object.
pub(crate) fn compare(old: &Value, new: &Value, place: SchemaCursor<'_>) -> Difference {
    let mut out = Difference::default();
    if old == new {
        return out;
    }
    let all = |value: &Value| fields_of(value, place).unwrap_or_else(|_| FieldSet::leaf());
    let shape = place.shape(new);
    match (old, new, &shape) {
        // Also if one side is empty: the owner of an empty list or object keeps it when others add
        // to it (structured-merge-diff, `typed/compare.go`).
        (Value::Object(before), Value::Object(after), Shape::Granular) => {
            compare_maps(before, after, place, &mut out);
        }
        (Value::Array(before), Value::Array(after), Shape::Set | Shape::Keys(_)) => {
            if !compare_lists(before, after, place, &shape, &mut out) {
                out.changed = FieldSet::leaf();
            }
        }
        _ => {
            out.changed = all(new);
            out.removed = all(old).difference(&out.changed);
        }
    }
    out
}

fn compare_maps(
    before: &Map<String, Value>,
    after: &Map<String, Value>,
    place: SchemaCursor<'_>,
    out: &mut Difference,
) {
    for (name, value) in after {
        let below = match before.get(name) {
            Some(old) => compare(old, value, place.child(name)),
            None => Difference {
                changed: fields_of(value, place.child(name)).unwrap_or_else(|_| FieldSet::leaf()),
                removed: FieldSet::default(),
            },
        };
        out.changed.insert(Element::field(name), below.changed);
        out.removed.insert(Element::field(name), below.removed);
    }
    for (name, value) in before.iter().filter(|(name, _)| !after.contains_key(*name)) {
        let mut gone = fields_of(value, place.child(name)).unwrap_or_else(|_| FieldSet::leaf());
        gone.own = true;
        out.removed.insert(Element::field(name), gone);
    }
}

/// Returns false if items have missing or duplicate keys.
fn compare_lists(
    before: &[Value],
    after: &[Value],
    place: SchemaCursor<'_>,
    shape: &Shape,
    out: &mut Difference,
) -> bool {
    let named = |items: &[Value]| -> Option<Vec<(Element, Value)>> {
        let named = items.iter().map(|item| Some((element(shape, item).ok()?, item.clone())));
        let named: Vec<_> = named.collect::<Option<_>>()?;
        let distinct: BTreeSet<&Element> = named.iter().map(|(element, _)| element).collect();
        (distinct.len() == named.len()).then_some(named)
    };
    let (Some(before), Some(after)) = (named(before), named(after)) else { return false };
    let item_fields = |item: &Value| {
        let mut set = match shape {
            Shape::Keys(_) => fields_of(item, place.item()).unwrap_or_else(|_| FieldSet::leaf()),
            _ => FieldSet::default(),
        };
        set.own = true;
        set
    };
    let new: BTreeSet<&Element> = after.iter().map(|(element, _)| element).collect();
    let old: BTreeMap<&Element, &Value> = before.iter().map(|(id, item)| (id, item)).collect();
    for (element, item) in &after {
        match old.get(element) {
            Some(old) => {
                let below = compare(old, item, place.item());
                out.changed.insert(element.clone(), below.changed);
                out.removed.insert(element.clone(), below.removed);
            }
            None => out.changed.insert(element.clone(), item_fields(item)),
        }
    }
    for (element, item) in &before {
        if !new.contains(element) {
            out.removed.insert(element.clone(), item_fields(item));
        }
    }
    true
}

/// Removes the fields in `gone`, except those that are in `kept` or contain a field of `kept`. Also
/// removes objects and lists that become empty.
pub(crate) fn prune(value: &mut Value, gone: &FieldSet, kept: &FieldSet, place: SchemaCursor<'_>) {
    let none = FieldSet::default();
    let shape = place.shape(value);
    match value {
        Value::Object(map) => {
            for (element, below) in &gone.children {
                let Element::Field(name) = element else { continue };
                let Some(inner) = map.get_mut(name) else { continue };
                let theirs = kept.children.get(element).unwrap_or(&none);
                if below.own && theirs.is_empty() {
                    map.remove(name);
                } else if !below.children.is_empty() {
                    prune(inner, below, theirs, place.child(name));
                    if is_empty(inner) && !theirs.own {
                        map.remove(name);
                    }
                }
            }
        }
        Value::Array(items) => {
            items.retain_mut(|item| {
                let Ok(id) = element(&shape, item) else { return true };
                let Some(below) = gone.children.get(&id) else { return true };
                let theirs = kept.children.get(&id).unwrap_or(&none);
                if below.own && theirs.is_empty() {
                    return false;
                }
                if let Shape::Keys(keys) = &shape {
                    // A retained item keeps its key fields.
                    let mut below = below.clone();
                    for key in keys {
                        below.children.remove(&Element::field(&key.name));
                    }
                    prune(item, &below, theirs, place.item());
                }
                true
            });
        }
        _ => {}
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}
