//! The merge rules, for override files, `extends` and `include`.
//!
//! Lists are appended here. The parser then keeps the last of the entries that have the same
//! identity, such as mounts with one target.

use std::collections::btree_map::Entry;

use super::tree::{Rule, Tree, Value};

/// Merges `over` into `base`. Values tagged `!reset` stay until [`remove_resets`], because the
/// result of `extends` is merged again, over the previous file.
pub fn merge(base: &mut Tree, mut over: Tree) {
    let merges = over.rule == Rule::Merge && base.rule != Rule::Remove;
    match (&mut base.value, &mut over.value) {
        (_, Value::Null) if merges => {}
        (Value::List(items), Value::List(more)) if merges => items.append(more),
        (Value::Map(map), Value::Map(more)) if merges => {
            for (key, value) in std::mem::take(more) {
                match map.entry(key) {
                    Entry::Occupied(entry) => merge(entry.into_mut(), value),
                    Entry::Vacant(entry) => _ = entry.insert(value),
                }
            }
        }
        _ => *base = over,
    }
}

/// Merges trees in order, and removes what they reset.
pub fn merge_all(trees: impl IntoIterator<Item = Tree>) -> Option<Tree> {
    let mut merged = trees.into_iter().reduce(|mut base, over| {
        merge(&mut base, over);
        base
    })?;
    remove_resets(&mut merged);
    Some(merged)
}

/// Removes the values that are tagged `!reset`.
pub fn remove_resets(tree: &mut Tree) {
    let keep = |child: &mut Tree| {
        remove_resets(child);
        child.rule != Rule::Remove
    };
    match &mut tree.value {
        Value::List(items) => items.retain_mut(keep),
        Value::Map(map) => map.retain(|_, child| keep(child)),
        _ => {}
    }
}
