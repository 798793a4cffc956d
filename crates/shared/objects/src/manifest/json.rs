//! JSON parser that rejects or reports repeated keys.

use std::cell::RefCell;
use std::fmt;

use serde::de::{self, Deserialize, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::Parsed;
use crate::error::{Errors, FieldError, FieldErrorKind, MAX_ERRORS};

/// Parses one JSON value, in which no object has the same key twice.
///
/// # Errors
/// When it is not JSON, or a key is repeated.
pub fn parse_json(text: &[u8]) -> Result<Value, serde_json::Error> {
    serde_json::from_slice(text).map(|Strict(value)| value)
}

/// Parses one JSON value, and names the first fields that it repeats. The last value of each counts.
///
/// # Errors
/// When it is not JSON.
pub fn parse_json_with_duplicates(
    text: &[u8],
) -> Result<(Value, Vec<FieldError>), serde_json::Error> {
    let duplicates = RefCell::new(Errors::default());
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let visitor = ValueVisitor { path: &Path::Root, duplicates: Some(&duplicates) };
    let value = visitor.deserialize(&mut deserializer)?;
    deserializer.end()?;
    let mut duplicates = duplicates.into_inner().0;
    duplicates.dedup();
    Ok((value, duplicates))
}

/// Parses values that follow each other, as `jq` prints them, up to the first error.
pub(super) fn stream(text: &str) -> Vec<Parsed> {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<Strict>();
    let (mut parsed, mut line, mut counted) = (Vec::new(), 1, 0);
    loop {
        let start = text.len() - text[stream.byte_offset()..].trim_ascii_start().len();
        line += text[counted..start].matches('\n').count();
        counted = start;
        match stream.next() {
            Some(Ok(Strict(value))) => parsed.push((line, Ok(value))),
            Some(Err(error)) => {
                let message = error.to_string();
                let problem = message.rsplit_once(" at line ").map_or(&*message, |(text, _)| text);
                parsed.push((error.line(), Err(format!("column {}: {problem}", error.column()))));
                return parsed;
            }
            None => return parsed,
        }
    }
}

struct Strict(Value);

impl<'de> Deserialize<'de> for Strict {
    fn deserialize<D: de::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor { path: &Path::Root, duplicates: None }).map(Self)
    }
}

/// A field path that costs nothing until it is printed.
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, name) => f.write_str(name),
            Self::Field(parent, name) => write!(f, "{parent}.{name}"),
            Self::Item(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

struct ValueVisitor<'a> {
    path: &'a Path<'a>,
    /// Collects repeated keys; without it, they are an error.
    duplicates: Option<&'a RefCell<Errors>>,
}

impl<'de> DeserializeSeed<'de> for ValueVisitor<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueVisitor<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        loop {
            let path = Path::Item(self.path, items.len());
            let visitor = ValueVisitor { path: &path, duplicates: self.duplicates };
            let Some(item) = seq.next_element_seed(visitor)? else { break };
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            let path = Path::Field(self.path, &key);
            if object.contains_key(&key) {
                let Some(duplicates) = self.duplicates else {
                    return Err(de::Error::custom(format_args!(
                        "key \"{key}\" already set in map"
                    )));
                };
                let mut errors = duplicates.borrow_mut();
                if errors.0.len() < MAX_ERRORS {
                    let kind = FieldErrorKind::DuplicateField;
                    errors.push(FieldError::new(kind, path.to_string(), None, ""));
                }
            }
            let visitor = ValueVisitor { path: &path, duplicates: self.duplicates };
            let value = map.next_value_seed(visitor)?;
            object.insert(key, value);
        }
        Ok(Value::Object(object))
    }
}
