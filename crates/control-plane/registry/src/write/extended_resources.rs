//! Extended resources of a Node: `allocatable` follows the `capacity` that a client writes.

use quorate_objects::node::DEVICE_PLUGIN_PREFIX;
use quorate_objects::pod::is_extended;
use serde_json::{Map, Value, json};

/// Repeats each change of an extended resource's capacity in `allocatable`, unless the write changes
/// that entry itself, or the resource is a device plugin's, whose agent counts the healthy devices.
pub(super) fn follow_capacity(new: &mut Value, old: &Value) {
    let Some(status) = new.get_mut("status").and_then(Value::as_object_mut) else { return };
    let (capacity, old) = (status.get("capacity").cloned().unwrap_or_default(), &old["status"]);
    let of_plugins = prune_device_resources(status, &capacity);
    let lists = [&capacity, &old["capacity"]].into_iter().filter_map(Value::as_object);
    for (name, _) in lists.flatten() {
        if !is_extended(name)
            || of_plugins.contains(name)
            || capacity[name] == old["capacity"][name]
        {
            continue;
        }
        let allocatable = status.entry("allocatable").or_insert_with(|| json!({}));
        if allocatable[name] == old["allocatable"][name]
            && let Some(allocatable) = allocatable.as_object_mut()
        {
            match capacity.get(name) {
                Some(amount) => allocatable.insert(name.clone(), amount.clone()),
                None => allocatable.remove(name),
            };
        }
    }
}

/// Removes the condition and the allocatable amount of each plugin's resource that has no capacity.
/// Returns the resources of all plugins.
fn prune_device_resources(status: &mut Map<String, Value>, capacity: &Value) -> Vec<String> {
    let mut names = Vec::new();
    if let Some(conditions) = status.get_mut("conditions").and_then(Value::as_array_mut) {
        conditions.retain(|condition| {
            let kind = condition["type"].as_str().unwrap_or_default();
            let name = kind.strip_prefix(DEVICE_PLUGIN_PREFIX);
            names.extend(name.map(str::to_owned));
            name.is_none_or(|name| capacity.get(name).is_some())
        });
    }
    if let Some(allocatable) = status.get_mut("allocatable").and_then(Value::as_object_mut) {
        allocatable.retain(|name, _| !names.contains(name) || capacity.get(name).is_some());
    }
    names
}

#[cfg(test)]
#[path = "extended_resources_test.rs"]
mod tests;
