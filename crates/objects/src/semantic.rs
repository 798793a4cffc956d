//! Semantic equality, like `equality.Semantic` in Kubernetes: compares values that differ only in
//! notation.
//!
//! Go clients re-serialise what they read: quantities become canonical (`0.5` becomes `500m`),
//! fields with zero values are dropped, and structs that Go cannot omit are added. Objects are not
//! normalised on write, because a leader running an older version would see that as a change and
//! replace pods.

use serde::Serialize;
use serde_json::Value;

use crate::quantity::Quantity;

/// Fields of pods that are false when they are left out. Others may be true then, or be what the pod
/// says for all of its containers.
const FLAGS: [&str; 7] =
    ["hostIPC", "hostNetwork", "hostPID", "readOnly", "stdin", "stdinOnce", "tty"];
/// Fields of pods that are 0 when they are left out.
const NUMBERS: [&str; 2] = ["hostPort", "initialDelaySeconds"];
/// Fields that Go always writes, and be it as `{}`.
const STRUCTS: [&str; 3] = ["metadata", "resources", "status"];

/// Do both mean the same? They are parts of objects, with their defaults.
#[must_use]
pub fn same<T: PartialEq + Serialize>(one: &T, other: &T) -> bool {
    let tree = |part: &T| -> Result<Value, serde_json::Error> {
        serde_json::from_slice(&serde_json::to_vec(part)?)
    };
    one == other
        || match (tree(one), tree(other)) {
            (Ok(one), Ok(other)) => alike(&one, &other, "", ""),
            _ => false,
        }
}

/// Both are the `field` of a `parent`, or items of such a list.
fn alike(one: &Value, other: &Value, parent: &str, field: &str) -> bool {
    match (one, other) {
        (Value::Object(members), Value::Object(others)) => match empty_member(parent, field) {
            None => {
                let more = others.keys().filter(|name| !members.contains_key(*name));
                let mut names = members.keys().chain(more);
                names.all(|name| alike(&one[name], &other[name], field, name))
            }
            // An empty member is there all the same.
            Some(empty) => {
                let equal = |one: &Value, other: &Value| {
                    one == other || (empty == "0" && is_same_amount(one, other))
                };
                members.len() == others.len()
                    && members.iter().all(|(name, member)| equal(member, &other[name]))
            }
        },
        (Value::Array(items), Value::Array(others)) => {
            let mut pairs = items.iter().zip(others);
            items.len() == others.len()
                && pairs.all(|(one, other)| alike(one, other, parent, field))
        }
        (Value::Null, given) | (given, Value::Null) => says_nothing(given, parent, field),
        _ => {
            one == other
                || (["divisor", "sizeLimit"].contains(&field) && is_same_amount(one, other))
        }
    }
}

/// Is it as good as absent?
fn says_nothing(value: &Value, parent: &str, field: &str) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set && FLAGS.contains(&field),
        Value::Number(number) => number.as_i64() == Some(0) && NUMBERS.contains(&field),
        Value::String(text) if field == "divisor" => text == "0",
        // An empty one forbids the default class.
        Value::String(text) => text.is_empty() && field != "storageClassName",
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => {
            let known = STRUCTS.contains(&field) || empty_member(parent, field).is_some();
            members.is_empty() && known
        }
    }
}

fn is_same_amount(one: &Value, other: &Value) -> bool {
    let amount = |value: &Value| Quantity::parse(value.as_str()?).ok();
    amount(one).is_some_and(|one| Some(one) == amount(other))
}

/// Fields whose members are texts or quantities and no fields, for users name them or they are a list:
/// the field around it ("": any), the field, and what an empty member is.
const FREE: [(&str, &str, &str); 10] = [
    ("metadata", "annotations", ""),
    ("metadata", "labels", ""),
    ("resources", "limits", "0"),
    ("resources", "requests", "0"),
    ("", "args", ""),
    ("", "command", ""),
    ("", "matchLabels", ""),
    ("", "nodeSelector", ""),
    ("", "overhead", "0"),
    ("", "volumeAttributes", ""),
];

/// What an empty member of a field is; `None` when its members are fields.
pub(crate) fn empty_member(parent: &str, field: &str) -> Option<&'static str> {
    // A schema speaks of fields of these names.
    if parent == "properties" {
        return None;
    }
    let mut free = FREE.iter();
    let of = free.find(|(around, name, _)| *name == field && ["", parent].contains(around));
    of.map(|(_, _, empty)| *empty)
}

#[cfg(test)]
#[path = "semantic_test.rs"]
mod tests;
