//! The reader of plan files. A scalar takes the type of its field, so `[sleep, 1]` is a list of strings.

use anyhow::{Context as _, Result, ensure};
use quorate_yaml::{Dialect, Node, Value};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};

/// The only document of a text.
pub(crate) fn document(text: &str) -> Result<Node> {
    let mut documents = quorate_yaml::documents(text, Dialect::Compose);
    let node = documents.next().context("it is empty")??;
    ensure!(documents.next().transpose()?.is_none(), "it has several documents; keep one");
    Ok(node)
}

/// Reads a type that contains no enums.
pub(crate) fn read<T: DeserializeOwned>(text: &str) -> Result<T> {
    Ok(T::deserialize(Field { node: &document(text)?, path: String::new() })?)
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}")]
    Unplaced(String),
    #[error("{0}")]
    Placed(String),
}

impl de::Error for Error {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::Unplaced(message.to_string())
    }
}

struct Field<'a> {
    node: &'a Node,
    path: String,
}

impl Field<'_> {
    /// The innermost field adds its path and line to an error.
    fn place<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.map_err(|error| match error {
            Error::Unplaced(message) => {
                let (path, line) = (self.path.trim_start_matches('.'), self.node.line);
                let colon = if path.is_empty() { "" } else { ": " };
                Error::Placed(format!("{path}{colon}{message} at line {line}"))
            }
            placed @ Error::Placed(_) => placed,
        })
    }
}

impl IntoDeserializer<'_, Error> for Field<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Field<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let path = &self.path;
        self.place(match &self.node.value {
            Value::Sequence(items) => {
                let items = items.iter().enumerate();
                let items = items.map(|(n, node)| Field { node, path: format!("{path}[{n}]") });
                SeqDeserializer::new(items).deserialize_any(visitor)
            }
            Value::Mapping(entries) => MapDeserializer::new(entries.iter().map(|it| {
                (it.key.as_str(), Field { node: &it.value, path: format!("{path}.{}", it.key) })
            }))
            .deserialize_any(visitor),
            _ => self.node.to_json().deserialize_any(visitor).map_err(de::Error::custom),
        })
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.node.text() {
            Some(text) => self.place(visitor.visit_str(text)),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.node.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    /// A key without a value, such as `headers:`, is an empty map.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.node.is_null() {
            return self.deserialize_any(visitor);
        }
        self.place(visitor.visit_map(MapDeserializer::new(std::iter::empty::<((), ())>())))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct enum identifier ignored_any
    }
}
