//! Type-erased operations of a kind: a function table that decodes, defaults, validates and prints
//! objects given as JSON.

use std::any::Any;
use std::sync::Arc;

use jiff::Timestamp;
use schemars::{Schema, SchemaGenerator};
use serde_json::Value;

use super::{Decoded, ScalePaths, Typed};
use crate::custom::Custom;
use crate::error::{Errors, FieldError};
use crate::validation::meta;
use crate::values::time;

/// What a kind does with its objects.
pub(crate) enum Ops {
    /// Built in.
    Typed(TypedOps),
    /// Defined by a CustomResourceDefinition.
    Custom(Box<Custom>),
}

/// An object with its defaults: as JSON and, for a built-in kind, as its type.
pub(crate) type Complete = (Value, Option<Decoded>);

/// A built-in kind's functions, over JSON. Made from its [`Typed`] implementation.
pub(crate) struct TypedOps {
    pub decode: fn(&Value) -> Result<Value, Vec<FieldError>>,
    pub complete: fn(&Value) -> Result<Complete, Vec<FieldError>>,
    pub validate_decoded: fn(&Decoded) -> Option<Vec<FieldError>>,
    pub validate: fn(&Value) -> Vec<FieldError>,
    pub validate_update: fn(&Value, &Value) -> Vec<FieldError>,
    pub row: fn(&Value, Timestamp) -> Vec<String>,
    pub parse: fn(&[u8]) -> Result<Decoded, serde_json::Error>,
    pub cells: fn(&(dyn Any + Send + Sync), Timestamp) -> Option<Vec<String>>,
    pub scale: Option<ScalePaths>,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

impl Ops {
    pub(crate) const fn of<T: Typed>() -> Self {
        Self::Typed(TypedOps {
            decode: decode_json::<T>,
            complete: complete_json::<T>,
            validate_decoded: validate_decoded::<T>,
            validate: validate_json::<T>,
            validate_update: validate_update_json::<T>,
            row: row_json::<T>,
            parse: parse_json::<T>,
            cells: cells_of::<T>,
            scale: T::SCALE,
            schema: SchemaGenerator::subschema_for::<T>,
        })
    }
}

/// Decodes and encodes through JSON text: serde code for these large types is then compiled for
/// one deserializer and one serializer only, which halves this crate's build time.
fn typed<T: Typed>(value: &Value) -> Result<T, Vec<FieldError>> {
    crate::decode::from_text(&serde_json::to_string(value).map_err(unencodable)?)
}

fn untyped<T: Typed>(object: &T) -> Result<Value, Vec<FieldError>> {
    // A `str` spares the parser a UTF-8 check of each string.
    serde_json::to_string(object).and_then(|text| serde_json::from_str(&text)).map_err(unencodable)
}

fn unencodable(error: serde_json::Error) -> Vec<FieldError> {
    vec![FieldError::invalid("", "", error.to_string())]
}

fn decode_json<T: Typed>(value: &Value) -> Result<Value, Vec<FieldError>> {
    untyped(&typed::<T>(value)?)
}

/// As the kind knows it, with defaults.
fn complete_json<T: Typed>(value: &Value) -> Result<Complete, Vec<FieldError>> {
    let mut object: T = typed(value)?;
    object.set_defaults();
    Ok((untyped(&object)?, Some(Arc::new(object))))
}

fn validate_decoded<T: Typed>(object: &Decoded) -> Option<Vec<FieldError>> {
    object.downcast_ref::<T>().map(validation_errors)
}

fn validate_json<T: Typed>(value: &Value) -> Vec<FieldError> {
    typed::<T>(value).map_or_else(|wrong| wrong, |object| validation_errors(&object))
}

fn validation_errors<T: Typed>(object: &T) -> Vec<FieldError> {
    let mut errors = Errors::default();
    meta::validate(T::kind(), object.metadata(), &mut errors);
    meta::validate_ratcheted(T::kind(), object.metadata(), None, &mut errors);
    object.validate(&mut errors);
    object.validate_limits(None, &mut errors);
    errors.0
}

fn validate_update_json<T: Typed>(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    match (typed::<T>(new), typed::<T>(old)) {
        (Ok(new), Ok(old)) => {
            meta::validate(T::kind(), new.metadata(), &mut errors);
            meta::validate_update(new.metadata(), old.metadata(), &mut errors);
            meta::validate_ratcheted(T::kind(), new.metadata(), Some(old.metadata()), &mut errors);
            new.validate(&mut errors);
            new.validate_limits(Some(&old), &mut errors);
            new.validate_update(&old, &mut errors);
            errors.0
        }
        (Err(wrong), _) | (_, Err(wrong)) => wrong,
    }
}

fn row_json<T: Typed>(value: &Value, now: Timestamp) -> Vec<String> {
    match typed::<T>(value) {
        Ok(object) => row(&object, now),
        Err(_) => vec!["<unknown>".into(); T::kind().columns.len()],
    }
}

fn parse_json<T: Typed>(json: &[u8]) -> Result<Decoded, serde_json::Error> {
    Ok(Arc::new(T::from_json(json)?))
}

fn cells_of<T: Typed>(object: &(dyn Any + Send + Sync), now: Timestamp) -> Option<Vec<String>> {
    object.downcast_ref::<T>().map(|object| row(object, now))
}

/// The type's own cells, merged with those that come from the metadata.
fn row<T: Typed>(object: &T, now: Timestamp) -> Vec<String> {
    let created = object.metadata().creation_timestamp.as_ref();
    let mut cells = object.cells(now);
    for (index, column) in T::kind().columns.iter().enumerate() {
        let cell = match column.name {
            "NAME" => object.name_cell(),
            "AGE" => time::age_of(created, now),
            "CREATED AT" => created.map(|at| time::format(at.0)).unwrap_or_default(),
            _ => continue,
        };
        cells.insert(index.min(cells.len()), cell);
    }
    cells
}
