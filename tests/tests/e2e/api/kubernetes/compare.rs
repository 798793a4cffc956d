//! How two answers differ.

use std::collections::BTreeSet;

use serde_json::Value;

use super::server::Answer;

/// Characters of a value in a report.
const VALUE_LENGTH: usize = 160;
/// Start of the random name of the service account token's volume.
const TOKEN_VOLUME: &str = "kube-api-access-";

/// A value as JSON, cut to fit in a line.
pub fn abbreviated(value: &Value) -> String {
    value.to_string().chars().take(VALUE_LENGTH).collect()
}

/// What Quorate does instead, when the verdicts differ.
pub fn verdict_difference(kubernetes: &Answer, quorate: &Answer) -> Option<&'static str> {
    match (kubernetes.accepted(), quorate.accepted()) {
        (false, true) => Some("accepted"),
        (true, false) => Some("refused"),
        (true, true) if kubernetes.code != quorate.code => Some("other status"),
        (false, false) if quorate.code >= 500 && kubernetes.code < 500 => Some("server error"),
        _ => None,
    }
}

/// Collects `field: Kubernetes' value vs Quorate's` for each field that differs.
pub fn field_differences(path: &str, kubernetes: &Value, quorate: &Value, found: &mut Vec<String>) {
    match (kubernetes, quorate) {
        // Go omits most zero values, which Quorate returns as they were sent.
        (Value::Null, _) if is_zero(quorate) => {}
        (Value::Object(theirs), Value::Object(ours)) => {
            for key in theirs.keys().chain(ours.keys()).collect::<BTreeSet<_>>() {
                let path = format!("{path}.{key}");
                field_differences(&path, &kubernetes[key.as_str()], &quorate[key.as_str()], found);
            }
        }
        (Value::Object(theirs), Value::Null) if !theirs.is_empty() => {
            for (key, value) in theirs {
                field_differences(&format!("{path}.{key}"), value, quorate, found);
            }
        }
        (Value::Null, Value::Object(ours)) => {
            for (key, value) in ours {
                field_differences(&format!("{path}.{key}"), kubernetes, value, found);
            }
        }
        (Value::Array(_), Value::Array(_) | Value::Null) | (Value::Null, Value::Array(_)) => {
            let (theirs, ours) = (entries(kubernetes), entries(quorate));
            for index in 0..theirs.len().max(ours.len()) {
                let path = format!("{path}[]");
                match (theirs.get(index).copied(), ours.get(index).copied()) {
                    (Some(a), Some(b)) => field_differences(&path, a, b, found),
                    (a, b) => found.push(describe(
                        &path,
                        a.unwrap_or(&Value::Null),
                        b.unwrap_or(&Value::Null),
                    )),
                }
            }
        }
        (Value::Number(a), Value::Number(b)) if a.as_f64() == b.as_f64() => {}
        _ if kubernetes == quorate => {}
        _ => found.push(describe(path, kubernetes, quorate)),
    }
}

fn describe(path: &str, kubernetes: &Value, quorate: &Value) -> String {
    format!("{path}: {} vs {}", abbreviated(kubernetes), abbreviated(quorate))
}

fn entries(list: &Value) -> Vec<&Value> {
    let generated =
        |entry: &Value| entry["name"].as_str().is_some_and(|name| name.starts_with(TOKEN_VOLUME));
    list.as_array().into_iter().flatten().filter(|entry| !generated(entry)).collect()
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !*flag,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(string) => string.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

#[test]
fn missing_defaults_and_entries_are_found() {
    let kubernetes = serde_json::json!({"a": {"b": 0}, "c": [1, 2]});
    let quorate = serde_json::json!({"c": [1], "d": false, "e": true});
    let mut found = Vec::new();
    field_differences("", &kubernetes, &quorate, &mut found);
    assert_eq!(found, [".a.b: 0 vs null", ".c[]: 2 vs null", ".e: null vs true"]);
}
