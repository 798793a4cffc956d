//! Strict decoder: reports unknown fields and wrong types as errors with their field paths.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{FieldError, FieldErrorKind, Invalid, MAX_ERRORS};
use crate::kind::{Decoded, Kind, name_of};
use crate::semantic::empty_member;

/// What unknown fields cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// An error that names each.
    #[default]
    Strict,
    /// They are dropped, and the caller of the decoder warns about each.
    Warn,
    /// They are dropped.
    Ignore,
}

/// Decodes strictly: the object as its kind knows it, without nulls and empty lists.
///
/// # Errors
/// Names every unknown field, or the first field of a wrong type.
pub fn decode(value: Value, kind: &Kind) -> Result<Value, Invalid> {
    decode_with(value, kind, FieldValidation::Strict)
}

/// Decodes as [`decode`] does, dropping unknown fields when told so.
///
/// # Errors
/// As [`decode`].
pub fn decode_with(
    value: Value,
    kind: &Kind,
    validation: FieldValidation,
) -> Result<Value, Invalid> {
    Ok(decode_reporting(&value, kind, validation)?.0)
}

/// [`decode_with`], which also returns the unknown fields under [`FieldValidation::Warn`].
///
/// # Errors
/// As [`decode`].
pub fn decode_reporting(
    value: &Value,
    kind: &Kind,
    validation: FieldValidation,
) -> Result<(Value, Vec<FieldError>), Invalid> {
    let invalid = |errors| Invalid::new(kind, name_of(value), errors);
    let errors = identity(value, kind);
    if !errors.is_empty() {
        return Err(invalid(errors));
    }
    let known = kind.known(value).map_err(invalid)?;
    let mut unknown = Vec::new();
    if validation != FieldValidation::Ignore && !covers(&known, value) {
        unknown_fields(value, &known, "", &mut unknown);
    }
    if validation == FieldValidation::Strict && !unknown.is_empty() {
        return Err(invalid(unknown));
    }
    Ok((known, unknown))
}

/// The result of [`decode_complete`]: a decoded and defaulted object.
pub struct Defaulted {
    /// As its kind knows it, with its defaults.
    pub value: Value,
    /// The same as its type; custom resources have none.
    pub decoded: Option<Decoded>,
    /// The fields that were dropped under [`FieldValidation::Warn`].
    pub unknown: Vec<FieldError>,
}

/// [`decode_reporting`] and [`Kind::default`] in one step.
///
/// # Errors
/// As [`decode`].
pub fn decode_complete(
    value: &Value,
    kind: &Kind,
    validation: FieldValidation,
) -> Result<Defaulted, Invalid> {
    let invalid = |errors| Invalid::new(kind, name_of(value), errors);
    let errors = identity(value, kind);
    if !errors.is_empty() {
        return Err(invalid(errors));
    }
    let (complete, decoded) = kind.complete(value).map_err(invalid)?;
    let mut unknown = Vec::new();
    if validation != FieldValidation::Ignore && !covers(&complete, value) {
        // Something is not known, or was moved by the defaults.
        unknown = decode_reporting(value, kind, validation)?.1;
    }
    Ok(Defaulted { value: complete, decoded, unknown })
}

/// Has `known` everything that `given` has? [`unknown_fields`] then finds nothing.
fn covers(known: &Value, given: &Value) -> bool {
    match (given, known) {
        (Value::Object(given), Value::Object(known)) => given.iter().all(|(key, value)| {
            known.get(key).map_or(value.is_null(), |known| covers(known, value))
        }),
        (Value::Array(given), Value::Array(known)) => {
            given.iter().zip(known).all(|(given, known)| covers(known, given))
        }
        _ => true,
    }
}

/// k8s-openapi takes a missing kind or apiVersion silently.
fn identity(value: &Value, kind: &Kind) -> Vec<FieldError> {
    let api_version = kind.api_version();
    let mut errors = Vec::new();
    if !value.is_object() {
        errors.push(FieldError::invalid("", value, "must be an object"));
        return errors;
    }
    for (field, want) in [("apiVersion", api_version.as_str()), ("kind", kind.kind)] {
        match value.get(field).and_then(Value::as_str) {
            None => errors.push(FieldError::required(field, "")),
            Some(got) if got != want => {
                errors.push(FieldError::invalid(field, got, format!("must be \"{want}\"")));
            }
            Some(_) => {}
        }
    }
    errors
}

/// What `given` has and `known` has not. Types of k8s-openapi write every field that is set, so
/// what does not come back was not understood.
fn unknown_fields(given: &Value, known: &Value, path: &str, errors: &mut Vec<FieldError>) {
    match (given, known) {
        (Value::Object(given), Value::Object(known)) => {
            for (key, value) in given {
                if errors.len() >= MAX_ERRORS {
                    return;
                }
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                match known.get(key) {
                    Some(known) => unknown_fields(value, known, &path, errors),
                    None if value.is_null() => {}
                    None => {
                        let kind = FieldErrorKind::UnknownField;
                        errors.push(FieldError::new(kind, path, None, ""));
                    }
                }
            }
        }
        (Value::Array(given), Value::Array(known)) => {
            for (index, (given, known)) in given.iter().zip(known).enumerate() {
                unknown_fields(given, known, &format!("{path}[{index}]"), errors);
            }
        }
        _ => {}
    }
}

/// Decodes JSON text (one line, as [`Value`] writes it), and what of it only Go's decoder takes.
pub(crate) fn from_text<T: DeserializeOwned>(text: &str) -> Result<T, Vec<FieldError>> {
    let parse = |text: &str| -> Result<T, Vec<FieldError>> {
        serde_json::from_slice(text.as_bytes()).map_err(|error| vec![type_error(text, &error)])
    };
    // Whoever writes as he should pays nothing for those who do not.
    parse(text).or_else(|wrong| match normalize_like_go(text) {
        Some(read) => parse(&read),
        None => Err(wrong),
    })
}

/// Applies the leniencies of Go's decoder that clients rely on: a null among strings, quantities or
/// times is a zero value, and base64 may contain line breaks. `None` if nothing changes.
fn normalize_like_go(text: &str) -> Option<String> {
    let mut value: Value = serde_json::from_str(text).ok()?;
    fill_nulls(&mut value);
    fill_condition_times(&mut value);
    // Where members are texts, and where base64. Nothing is at "/".
    let (texts, bytes) = match value["kind"].as_str().unwrap_or_default() {
        "ConfigMap" => ("/data", "/binaryData"),
        "Secret" => ("/stringData", "/data"),
        "ReplicationController" | "Service" => ("/spec/selector", "/"),
        "StorageClass" => ("/parameters", "/"),
        _ => ("/", "/"),
    };
    for member in members(&mut value, texts).filter(|member| member.is_null()) {
        *member = "".into();
    }
    for member in members(&mut value, bytes) {
        if let Value::String(base64) = member {
            base64.retain(|c| !matches!(c, '\r' | '\n'));
        }
    }
    let read = value.to_string();
    (read != text).then_some(read)
}

/// Gives each `metav1.Condition` without a time Go's zero time, which Go clients read as unset. Every
/// other time of a stored Kubernetes kind is optional.
fn fill_condition_times(value: &mut Value) {
    const KINDS: [&str; 4] =
        ["PodDisruptionBudget", "Service", "ServiceCIDR", "ValidatingAdmissionPolicy"];
    if !KINDS.contains(&value["kind"].as_str().unwrap_or_default()) {
        return;
    }
    let conditions = value.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten() {
        if condition.is_object() && condition["lastTransitionTime"].is_null() {
            condition["lastTransitionTime"] = "0001-01-01T00:00:00Z".into();
        }
    }
}

fn members<'v>(value: &'v mut Value, pointer: &str) -> impl Iterator<Item = &'v mut Value> {
    let map = value.pointer_mut(pointer).and_then(Value::as_object_mut);
    map.into_iter().flat_map(|map| map.values_mut())
}

/// Fills in what a null among texts or quantities is.
//
// A loop, for rustc 1.95 drops the same as a recursive function: what it fills in is never seen.
fn fill_nulls(value: &mut Value) {
    // With the name of the field, and of the one around it. Items of lists are where their list is.
    let mut open = vec![(value, "", "")];
    while let Some((value, parent, field)) = open.pop() {
        let empty = empty_member(parent, field);
        let below: Vec<(&mut Value, &str, &str)> = match value {
            Value::Object(members) => {
                members.iter_mut().map(|(name, member)| (member, field, name.as_str())).collect()
            }
            Value::Array(items) => items.iter_mut().map(|item| (item, parent, field)).collect(),
            _ => continue,
        };
        for (member, parent, field) in below {
            match empty {
                Some(empty) if member.is_null() => *member = empty.into(),
                _ => open.push((member, parent, field)),
            }
        }
    }
}

/// An error of serde_json about `text` (one line), with the path of the wrong field.
fn type_error(text: &str, error: &serde_json::Error) -> FieldError {
    let (path, value) = position(text, error.column());
    let message = error.to_string();
    // "… at line 1 column 17" says nothing to the user, whose text was another one.
    let message = message.split(" at line ").next().unwrap_or_default();
    FieldError::new(FieldErrorKind::WrongType, path, value, message)
}

/// Path and text of the value that ends, or goes on, at `column` (from 1).
fn position(text: &str, column: usize) -> (String, Option<String>) {
    let Ok(value) = serde_json::from_str::<Value>(text) else { return (String::new(), None) };
    let mut found = (String::new(), None);
    walk(&value, "", 0, column, &mut found);
    found
}

/// Walks the compact text of `value`, which starts at `start`, and returns where it ends. The
/// last value that does not start after `column` is the one looked for: serde_json stops before a
/// list or an object that it does not want, but behind a scalar.
fn walk(
    value: &Value,
    path: &str,
    start: usize,
    column: usize,
    found: &mut (String, Option<String>),
) -> usize {
    if start > column {
        return start;
    }
    let scalar = !value.is_object() && !value.is_array();
    *found = (path.to_owned(), scalar.then(|| value.to_string()));
    let mut at = start + 1;
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                // "key":value,
                at += Value::from(key.as_str()).to_string().len() + 1;
                at = walk(value, &inner, at, column, found) + 1;
                if at > column {
                    break;
                }
            }
            at.max(start + 2)
        }
        Value::Array(items) => {
            for (index, value) in items.iter().enumerate() {
                at = walk(value, &format!("{path}[{index}]"), at, column, found) + 1;
                if at > column {
                    break;
                }
            }
            at.max(start + 2)
        }
        scalar => start + scalar.to_string().len(),
    }
}
