//! Semantic equality, like `equality.Semantic` in Kubernetes: compares values that differ only in
//! notation.
//!
//! Go clients re-serialise what they read: quantities become canonical (`0.5` becomes `500m`),
//! fields with zero values are dropped, and structs that Go cannot omit are added. Defaulting
//! makes quantities canonical too, and adds defaults that older releases did not, so a stored
//! object may differ from its next version in notation alone.
//! That must never replace a pod.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use crate::values::quantity::Quantity;

/// Pod fields that are false when omitted. Other booleans may default to true, or inherit a
/// pod-level setting.
const DEFAULT_FALSE_FIELDS: [&str; 7] =
    ["hostIPC", "hostNetwork", "hostPID", "readOnly", "stdin", "stdinOnce", "tty"];
/// Pod fields that are 0 when omitted.
const DEFAULT_ZERO_FIELDS: [&str; 2] = ["hostPort", "initialDelaySeconds"];
/// Fields that Go always serialises, if only as `{}`.
const ALWAYS_WRITTEN_FIELDS: [&str; 3] = ["metadata", "resources", "status"];

/// Do both mean the same? They are parts of objects, with their defaults.
#[must_use]
pub fn same<T: PartialEq + Serialize>(one: &T, other: &T) -> bool {
    one == other
        || match (tree(one), tree(other)) {
            (Ok(one), Ok(other)) => alike(&one, &other, "", ""),
            _ => false,
        }
}

/// The first `limit` paths, starting with `root`, at which the two are not the [`same`]. A list
/// whose length differs, and a map such as `nodeSelector`, is named as a whole.
pub(crate) fn differences<T: Serialize>(
    one: &T,
    other: &T,
    root: &str,
    limit: usize,
) -> Vec<String> {
    let mut found = Differences { paths: Vec::new(), limit };
    if let (Ok(one), Ok(other)) = (tree(one), tree(other)) {
        found.collect(&one, &other, "", "", root);
    }
    found.paths
}

struct Differences {
    paths: Vec<String>,
    limit: usize,
}

impl Differences {
    fn collect(&mut self, one: &Value, other: &Value, parent: &str, field: &str, path: &str) {
        if self.paths.len() >= self.limit || alike(one, other, parent, field) {
            return;
        }
        match (one, other) {
            (Value::Object(members), Value::Object(others))
                if empty_member(parent, field).is_none() =>
            {
                let names: BTreeSet<&String> = members.keys().chain(others.keys()).collect();
                for name in names {
                    self.collect(&one[name], &other[name], field, name, &format!("{path}.{name}"));
                }
            }
            (Value::Array(items), Value::Array(others)) if items.len() == others.len() => {
                for (index, (one, other)) in items.iter().zip(others).enumerate() {
                    self.collect(one, other, parent, field, &format!("{path}[{index}]"));
                }
            }
            _ => self.paths.push(path.to_owned()),
        }
    }
}

fn tree<T: Serialize>(part: &T) -> Result<Value, serde_json::Error> {
    serde_json::from_slice(&serde_json::to_vec(part)?)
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
        (Value::Null, given) | (given, Value::Null) => {
            is_zero_value(given, parent, field) || is_default(given, parent, field)
        }
        _ => {
            one == other
                || (is_default(one, parent, field) && is_default(other, parent, field))
                || (["divisor", "sizeLimit"].contains(&field) && is_same_amount(one, other))
        }
    }
}

/// Whether the value is, or is defaulted to, a default that stored pod specs may lack.
fn is_default(value: &Value, parent: &str, field: &str) -> bool {
    let probe = parent.ends_with("Probe");
    match (parent, field) {
        ("downwardAPI" | "projected", "defaultMode") => *value == 0o644,
        ("serviceAccountToken", "expirationSeconds") => *value == 3600,
        ("spec", "volumeMode") => *value == "Filesystem",
        ("fieldRef", "apiVersion") => matches!(value.as_str(), Some("" | "v1")),
        ("httpGet", "path") => matches!(value.as_str(), Some("" | "/")),
        ("httpGet", "scheme") => matches!(value.as_str(), Some("" | "HTTP")),
        (_, "timeoutSeconds" | "successThreshold") => {
            probe && matches!(value.as_i64(), Some(0 | 1))
        }
        (_, "periodSeconds") => probe && matches!(value.as_i64(), Some(0 | 10)),
        (_, "failureThreshold") => probe && matches!(value.as_i64(), Some(0 | 3)),
        _ => false,
    }
}

/// Whether the value is equivalent to omitting the field.
fn is_zero_value(value: &Value, parent: &str, field: &str) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set && DEFAULT_FALSE_FIELDS.contains(&field),
        Value::Number(number) => number.as_i64() == Some(0) && DEFAULT_ZERO_FIELDS.contains(&field),
        Value::String(text) if field == "divisor" => text == "0",
        // An empty one forbids the default class.
        Value::String(text) => text.is_empty() && field != "storageClassName",
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => {
            let known =
                ALWAYS_WRITTEN_FIELDS.contains(&field) || empty_member(parent, field).is_some();
            members.is_empty() && known
        }
    }
}

fn is_same_amount(one: &Value, other: &Value) -> bool {
    let amount =
        |value: &Value| Quantity::parse(value.as_str()?).ok().map(Quantity::round_up_to_millis);
    amount(one).is_some_and(|one| Some(one) == amount(other))
}

/// Maps and lists of strings or quantities: the parent field ("" for any), the field, and the zero
/// value of a member.
const FREE_FORM_FIELDS: [(&str, &str, &str); 10] = [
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
    let mut free = FREE_FORM_FIELDS.iter();
    let of = free.find(|(around, name, _)| *name == field && ["", parent].contains(around));
    of.map(|(_, _, empty)| *empty)
}

#[cfg(test)]
#[path = "semantic_test.rs"]
mod tests;
