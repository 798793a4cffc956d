//! The tree of a YAML document, with source positions.

use serde_json::{Number, Value as Json};

/// A value and where it is written. A copy made by an alias has the position of its anchor.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// Line, from 1.
    pub line: usize,
    /// Column, from 1.
    pub column: usize,
    /// An application's tag as written, such as `!reset`. YAML's own tags (`!!str`) only select
    /// the type of the value, and do not appear here.
    pub tag: Option<String>,
    /// The value.
    pub value: Value,
    /// How a boolean or a number is spelled: `yes`, `0755`, `1.10`. `None` for other values.
    pub source: Option<Box<str>>,
}

/// The value of a [`Node`].
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `null`, `~`, or nothing.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer that fits `i64` or `u64`.
    Int(i128),
    /// Any other number, including `.inf` and `.nan`.
    Float(f64),
    /// A string.
    String(String),
    /// A list.
    Sequence(Vec<Node>),
    /// A map with unique keys, in source order unless it has a merge key.
    Mapping(Vec<Entry>),
}

/// One key of a mapping and its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The key, as text.
    pub key: String,
    /// Line of the key, from 1.
    pub line: usize,
    /// Column of the key, from 1.
    pub column: usize,
    /// The value.
    pub value: Node,
}

impl Node {
    /// The text of a string, or a boolean or a number as it is spelled.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        self.as_str().or(self.source.as_deref())
    }

    /// The text of a string.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// The items of a sequence.
    #[must_use]
    pub fn as_sequence(&self) -> Option<&[Node]> {
        match &self.value {
            Value::Sequence(items) => Some(items),
            _ => None,
        }
    }

    /// The entries of a mapping.
    #[must_use]
    pub fn as_mapping(&self) -> Option<&[Entry]> {
        match &self.value {
            Value::Mapping(entries) => Some(entries),
            _ => None,
        }
    }

    /// The value of a key of a mapping.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.as_mapping()?.iter().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    /// Whether the value is null.
    #[must_use]
    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Whether this is a boolean or a number in YAML 1.1 only, such as `yes`, `0755` or `1_000`.
    #[must_use]
    pub fn is_string_in_yaml_1_2(&self) -> bool {
        self.source.as_deref().is_some_and(crate::scalar::is_string_in_yaml_1_2)
    }

    /// The value as JSON, without tags. `.inf` and `.nan`, which JSON lacks, become strings.
    #[must_use]
    pub fn to_json(&self) -> Json {
        let number =
            |number: Option<Number>| number.map_or_else(|| self.text().into(), Json::Number);
        match &self.value {
            Value::Null => Json::Null,
            Value::Bool(value) => Json::Bool(*value),
            Value::Int(value) => number(Number::from_i128(*value)),
            Value::Float(value) => number(Number::from_f64(*value)),
            Value::String(text) => Json::String(text.clone()),
            Value::Sequence(items) => items.iter().map(Self::to_json).collect(),
            Value::Mapping(entries) => {
                entries.iter().map(|entry| (entry.key.clone(), entry.value.to_json())).collect()
            }
        }
    }
}
