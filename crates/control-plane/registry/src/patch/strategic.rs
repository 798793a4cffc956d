//! Strategic merge patch: the Kubernetes patch format that merges list items by key.
//!
//! The rules follow the Kubernetes documentation of the format; [`merge_keys`] has the merge keys.

use std::collections::{HashMap, HashSet};

use quorate_objects::merge_keys;
use serde_json::{Map, Value};

/// Limit on the items in one patch that repeat a merge key and have nested fields. Each is merged
/// into the same target item again, at a cost that depends on the target's size and not on the
/// patch's.
const MAX_REPEATS: usize = 100;

/// How a list is merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListRule {
    /// Items with the same value of this field are the same item.
    ByKey(&'static str),
    /// A set of plain values.
    Set,
    /// Replaced as a whole.
    Atomic,
}

fn rule(parent: &str, field: &str) -> ListRule {
    match merge_keys::rule(parent, field).map(|rule| rule.strategic) {
        None => ListRule::Atomic,
        Some("") => ListRule::Set,
        Some(key) => ListRule::ByKey(key),
    }
}

/// The state of one merge.
struct Merge {
    /// See [`MAX_REPEATS`].
    repeats: usize,
    keep_order: bool,
}

/// Merges `patch` into `target`. With `keep_order`, only `$setElementOrder` moves list items, and
/// new ones are appended.
///
/// # Errors
/// If the patch is malformed.
pub(crate) fn merge(target: &mut Value, patch: &Value, keep_order: bool) -> Result<(), String> {
    let patch = patch.as_object().ok_or("a strategic merge patch must be an object")?;
    merge_object(target, patch, "", &mut Merge { repeats: 0, keep_order })
}

fn directive(patch: &Map<String, Value>) -> Result<&str, String> {
    match patch.get("$patch") {
        None => Ok("merge"),
        Some(Value::String(text)) if ["merge", "replace", "delete"].contains(&text.as_str()) => {
            Ok(text)
        }
        Some(other) => Err(format!("unknown value of $patch: {other}")),
    }
}

fn without_directives(patch: &Map<String, Value>) -> Map<String, Value> {
    patch
        .iter()
        .filter(|(key, _)| !key.starts_with('$'))
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect()
}

fn merge_object(
    target: &mut Value,
    patch: &Map<String, Value>,
    name: &str,
    state: &mut Merge,
) -> Result<(), String> {
    match directive(patch)? {
        "replace" => {
            *target = Value::Object(without_directives(patch));
            return Ok(());
        }
        "delete" => {
            *target = Value::Object(Map::new());
            return Ok(());
        }
        _ => {}
    }
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let Value::Object(map) = target else { return Ok(()) };
    if let Some(Value::Array(keys)) = patch.get("$retainKeys") {
        let keys: HashSet<&str> = keys.iter().filter_map(Value::as_str).collect();
        map.retain(|key, _| keys.contains(key.as_str()));
    }
    for (key, list) in patch {
        if let Some(field) = key.strip_prefix("$deleteFromPrimitiveList/") {
            let gone = list.as_array().ok_or_else(|| format!("{key} must be a list"))?;
            if let Some(Value::Array(values)) = map.get_mut(field) {
                let gone: HashSet<String> = gone.iter().map(Value::to_string).collect();
                values.retain(|value| !gone.contains(&value.to_string()));
            }
        }
    }
    // Under `$setElementOrder`, Kubernetes ranks new items that fill the places of deleted ones as
    // stored, so the length before the merge counts.
    let mut lengths = HashMap::new();
    for (key, value) in patch.iter().filter(|(key, _)| !key.starts_with('$')) {
        match value {
            Value::Null => {
                map.remove(key);
            }
            Value::Object(inner) if directive(inner)? == "delete" => {
                map.remove(key);
            }
            Value::Object(inner) => {
                merge_object(map.entry(key.clone()).or_insert(Value::Null), inner, key, state)?;
            }
            Value::Array(items) => {
                let entry = map.entry(key.clone()).or_insert_with(|| Value::Array(Vec::new()));
                lengths.insert(key.as_str(), entry.as_array().map_or(0, Vec::len));
                let rule = rule(name, key);
                let stored = merge_list(entry, items, rule, key, state)?;
                let explicit = patch.contains_key(&format!("$setElementOrder/{key}"));
                if !explicit && !state.keep_order && rule != ListRule::Atomic {
                    reorder(entry, items, rule, stored);
                }
            }
            plain => {
                map.insert(key.clone(), plain.clone());
            }
        }
    }
    for (key, order) in patch {
        if let Some(field) = key.strip_prefix("$setElementOrder/") {
            let order = order.as_array().ok_or_else(|| format!("{key} must be a list"))?;
            if let Some(list) = map.get_mut(field) {
                let stored = lengths.get(field).copied().unwrap_or(usize::MAX);
                reorder(list, order, rule(name, field), stored);
            }
        }
    }
    Ok(())
}

/// Merges a list, appending its new items. Returns how many stored items remain.
fn merge_list(
    target: &mut Value,
    patch: &[Value],
    rule: ListRule,
    name: &str,
    state: &mut Merge,
) -> Result<usize, String> {
    if !target.is_array() {
        *target = Value::Array(Vec::new());
    }
    let Value::Array(items) = target else { return Ok(0) };
    match rule {
        ListRule::Atomic => {
            *items = patch.to_vec();
            Ok(0)
        }
        ListRule::Set => {
            let stored = items.len();
            let mut present: HashSet<String> = items.iter().map(Value::to_string).collect();
            let new = patch.iter().filter(|value| present.insert(value.to_string()));
            items.extend(new.cloned());
            Ok(stored)
        }
        ListRule::ByKey(_) if patch.iter().any(|item| item["$patch"] == "replace") => {
            let is_directive = |item: &Value| item["$patch"] == "replace" || is_deletion(item);
            *items = patch.iter().filter(|item| !is_directive(item)).cloned().collect();
            Ok(0)
        }
        ListRule::ByKey(key) => merge_items(items, patch, key, name, state),
    }
}

fn is_deletion(item: &Value) -> bool {
    item["$patch"] == "delete"
}

fn merge_items(
    items: &mut Vec<Value>,
    patch: &[Value],
    key: &str,
    name: &str,
    state: &mut Merge,
) -> Result<usize, String> {
    let before = items.len();
    let mut slots: Vec<Option<Value>> = items.drain(..).map(Some).collect();
    let mut places: HashMap<String, Vec<usize>> = HashMap::new();
    for (place, item) in slots.iter().enumerate() {
        if let Some(id) = item.as_ref().and_then(|item| item.get(key)) {
            places.entry(id.to_string()).or_default().push(place);
        }
    }
    let mut merged = HashSet::new();
    for item in patch {
        let object = item.as_object().ok_or_else(|| format!("items of {name} must be objects"))?;
        let id = object
            .get(key)
            .ok_or_else(|| format!("an item of {name} is missing its merge key {key}"))?;
        let known = places.entry(id.to_string()).or_default();
        if directive(object)? == "delete" {
            for place in known.drain(..) {
                slots[place] = None;
            }
            continue;
        }
        let nested = object.values().any(|value| value.is_array() || value.is_object());
        if nested && !merged.insert(id.to_string()) {
            state.repeats += 1;
            if state.repeats > MAX_REPEATS {
                return Err(format!(
                    "more than {MAX_REPEATS} items repeat the {key} of another item of {name}; \
                     combine them"
                ));
            }
        }
        match known.first().and_then(|place| slots.get_mut(*place)) {
            Some(Some(item)) => merge_object(item, object, name, state)?,
            _ => {
                let mut item = Value::Object(Map::new());
                merge_object(&mut item, object, name, state)?;
                known.push(slots.len());
                slots.push(Some(item));
            }
        }
    }
    let stored = slots.iter().take(before).flatten().count();
    items.extend(slots.into_iter().flatten());
    Ok(stored)
}

/// Orders a merged list, whose first `stored` items existed before the patch. The items that `order`
/// names follow it. Each other item goes before the first of those that it preceded in the stored
/// list, or else last.
fn reorder(list: &mut Value, order: &[Value], rule: ListRule, stored: usize) {
    let Value::Array(items) = list else { return };
    let id = |item: &Value| match rule {
        ListRule::ByKey(key) => item.get(key).map(Value::to_string),
        ListRule::Set | ListRule::Atomic => Some(item.to_string()),
    };
    let mut ranks = HashMap::new();
    for (rank, entry) in order.iter().filter(|entry| !is_deletion(entry)).enumerate() {
        ranks.entry(id(entry)).or_insert(rank);
    }
    let mut places: HashMap<Option<String>, usize> = HashMap::new();
    let (mut named, mut others) = (Vec::new(), Vec::new());
    for (index, item) in items.drain(..).enumerate() {
        let key = id(&item);
        let rank = ranks.get(&key).copied();
        // Items with the same key share the place of the first.
        let place = *places.entry(key).or_insert(index);
        match rank {
            Some(rank) => named.push((rank, place, item)),
            None => others.push((place, item)),
        }
    }
    named.sort_by_key(|(rank, ..)| *rank);
    others.sort_by_key(|(place, _)| *place);
    let mut others = others.into_iter().peekable();
    for (_, place, item) in named {
        while let Some((_, other)) = others.next_if(|(at, _)| *at < place && place < stored) {
            items.push(other);
        }
        items.push(item);
    }
    items.extend(others.map(|(_, item)| item));
}

#[cfg(test)]
#[path = "strategic_test.rs"]
mod tests;
