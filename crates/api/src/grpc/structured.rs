//! Conversions between JSON and `google.protobuf.Struct`, whose numbers are all doubles. Neither
//! direction ever rounds an integer.

use std::ops::RangeInclusive;

use prost_types::value::Kind;
use prost_types::{ListValue, Struct};
use serde_json::{Number, Value};

/// Magnitudes from 2^53 to 2^64: they fit a 64-bit integer, but a double may have rounded them.
const INEXACT: RangeInclusive<f64> = 9_007_199_254_740_992.0..=18_446_744_073_709_551_616.0;
/// Protobuf libraries reject more than 100 nested messages, and each level of a JSON object uses
/// three.
const MAX_DEPTH: usize = 32;

/// A number that has no exact JSON form.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("content{path}: {problem}")]
pub(crate) struct NumberError {
    path: String,
    problem: &'static str,
}

impl NumberError {
    fn within(self, step: std::fmt::Arguments<'_>) -> Self {
        Self { path: format!("{step}{}", self.path), ..self }
    }
}

/// A JSON object as a Struct, or `None` if a Struct cannot hold it exactly.
pub(crate) fn from_json(object: Value) -> Option<Struct> {
    match encode(object, MAX_DEPTH)?.kind {
        Some(Kind::StructValue(fields)) => Some(fields),
        _ => None,
    }
}

fn encode(value: Value, depth_left: usize) -> Option<prost_types::Value> {
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(flag) => Kind::BoolValue(flag),
        Value::String(text) => Kind::StringValue(text),
        Value::Number(number) => {
            Kind::NumberValue(number.as_f64().filter(|number| !INEXACT.contains(&number.abs()))?)
        }
        Value::Array(items) => {
            let left = depth_left.checked_sub(1)?;
            let values = items.into_iter().map(|item| encode(item, left));
            Kind::ListValue(ListValue { values: values.collect::<Option<_>>()? })
        }
        Value::Object(fields) => {
            let left = depth_left.checked_sub(1)?;
            let fields = fields.into_iter().map(|(name, value)| Some((name, encode(value, left)?)));
            Kind::StructValue(Struct { fields: fields.collect::<Option<_>>()? })
        }
    };
    Some(prost_types::Value { kind: Some(kind) })
}

/// Converts a protobuf value to JSON. Whole numbers become integers, because `3.0` is not a valid
/// replica count.
pub(crate) fn to_json(value: prost_types::Value) -> Result<Value, NumberError> {
    Ok(match value.kind {
        None | Some(Kind::NullValue(_)) => Value::Null,
        Some(Kind::BoolValue(flag)) => Value::Bool(flag),
        Some(Kind::StringValue(text)) => Value::String(text),
        Some(Kind::NumberValue(double)) => Value::Number(number(double)?),
        Some(Kind::ListValue(list)) => {
            let items = list.values.into_iter().enumerate().map(|(index, item)| {
                to_json(item).map_err(|error| error.within(format_args!("[{index}]")))
            });
            Value::Array(items.collect::<Result<_, _>>()?)
        }
        Some(Kind::StructValue(object)) => {
            let fields = object.fields.into_iter().map(|(name, value)| match to_json(value) {
                Ok(value) => Ok((name, value)),
                Err(error) => Err(error.within(format_args!(".{name:.100}"))),
            });
            Value::Object(fields.collect::<Result<_, _>>()?)
        }
    })
}

fn number(double: f64) -> Result<Number, NumberError> {
    let error = |problem| NumberError { path: String::new(), problem };
    if INEXACT.contains(&double.abs()) {
        return Err(error("a Struct cannot hold an integer this large exactly; send JSON text"));
    }
    if double.fract() == 0.0 && double.abs() < *INEXACT.start() {
        return Ok(Number::from(double as i64));
    }
    Number::from_f64(double).ok_or_else(|| error("must be a finite number"))
}

#[cfg(test)]
#[path = "structured_test.rs"]
mod tests;
