//! Extended resources of a Node: `allocatable` follows the `capacity` that a client writes.

use quorate_objects::pod::is_extended;
use serde_json::{Value, json};

/// Repeats each change of an extended resource's capacity in `allocatable`, unless the write changes
/// that entry itself.
pub(super) fn follow_capacity(new: &mut Value, old: &Value) {
    let Some(status) = new.get_mut("status").and_then(Value::as_object_mut) else { return };
    let (capacity, old) = (status.get("capacity").cloned().unwrap_or_default(), &old["status"]);
    let lists = [&capacity, &old["capacity"]].into_iter().filter_map(Value::as_object);
    for (name, _) in lists.flatten() {
        if !is_extended(name) || capacity[name] == old["capacity"][name] {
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

#[cfg(test)]
#[path = "extended_resources_test.rs"]
mod tests;
