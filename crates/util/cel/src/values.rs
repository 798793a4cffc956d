//! CEL values: conversion from JSON, optionals and types.

use std::collections::HashMap;
use std::sync::Arc;

use cel::Value;
use cel::objects::{Key, Map, Opaque, OptionalValue};
use serde_json::Value as Json;

use super::functions;

/// The identifiers that denote types.
pub(super) const TYPE_NAMES: &[&str] = &[
    "bool",
    "bytes",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "optional_type",
    "string",
    "type",
    "uint",
];

#[derive(Debug, PartialEq, Eq)]
struct Type(String);

impl Opaque for Type {
    fn runtime_type_name(&self) -> &str {
        "type"
    }
}

pub(super) fn type_named(name: &str) -> Value {
    Value::Opaque(Arc::new(Type(name.to_owned())))
}

pub(super) fn type_name(value: &Value) -> &str {
    match value {
        Value::Bool(_) => "bool",
        Value::Bytes(_) => "bytes",
        Value::Float(_) => "double",
        Value::Int(_) => "int",
        Value::UInt(_) => "uint",
        Value::List(_) => "list",
        Value::Map(_) => "map",
        Value::String(_) => "string",
        Value::Duration(_) => "google.protobuf.Duration",
        Value::Timestamp(_) => "google.protobuf.Timestamp",
        Value::Opaque(opaque) => opaque.runtime_type_name(),
        Value::Null | Value::Function(..) => "null_type",
    }
}

pub(super) fn as_bool(value: &Value) -> Result<bool, String> {
    match value {
        Value::Bool(value) => Ok(*value),
        other => Err(format!("expected a bool, but found {}", type_name(other))),
    }
}

pub(super) fn optional(value: Option<Value>) -> Value {
    Value::Opaque(Arc::new(value.map_or_else(OptionalValue::none, OptionalValue::of)))
}

/// The content of an optional; `None` for any other value.
pub(super) fn as_optional(value: &Value) -> Option<Option<&Value>> {
    let Value::Opaque(opaque) = value else { return None };
    opaque.downcast_ref::<OptionalValue>().map(OptionalValue::value)
}

pub(super) fn map(entries: HashMap<Key, Value>) -> Value {
    Value::Map(Map { map: Arc::new(entries) })
}

/// The schema of a property or of a map's value; null if there is none.
pub fn property<'a>(schema: &'a Json, name: &str) -> &'a Json {
    schema["properties"].get(name).unwrap_or(&schema["additionalProperties"])
}

/// Converts JSON, with the types that the schema's formats imply. The schema may be null.
pub(super) fn from_json(json: &Json, schema: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match (number.as_i64(), number.as_f64().unwrap_or_default()) {
            (Some(integer), _) if schema["type"] != "number" => Value::Int(integer),
            (_, float) if schema["type"] == "integer" && float.abs() < 9e18 => {
                Value::Int(float as i64)
            }
            (_, float) => Value::Float(float),
        },
        Json::String(text) => formatted(text, schema).unwrap_or_else(|| Value::from(text.as_str())),
        Json::Array(items) => {
            let items = items.iter().map(|item| from_json(item, &schema["items"]));
            Value::List(Arc::new(items.collect()))
        }
        Json::Object(fields) => map(fields
            .iter()
            // A declared property that is null counts as absent.
            .filter(|(name, value)| {
                !value.is_null() || schema["properties"].get(name.as_str()).is_none()
            })
            .map(|(name, value)| {
                (Key::from(name.as_str()), from_json(value, property(schema, name)))
            })
            .collect()),
    }
}

fn formatted(text: &str, schema: &Json) -> Option<Value> {
    let (function, text) = match schema["format"].as_str()? {
        "date-time" => ("timestamp", text.to_owned()),
        "date" => ("timestamp", format!("{text}T00:00:00Z")),
        // The library panics if the sum of very many terms overflows.
        "duration" if text.len() <= 64 => ("duration", text.to_owned()),
        "byte" => ("base64.decode", text.to_owned()),
        _ => return None,
    };
    functions::library(function, false, &[Value::from(text)]).ok()
}
