//! Weighted count of an object's values: a measure of the memory that it takes once decoded.
//!
//! Bytes are a poor measure. The three bytes `{},` decode to a container of over 2 KiB, which then
//! gets defaults and field owners. One unit of the count is about 100 bytes in each decoded copy.

use std::fmt;

use quorate_yaml::{Node, Value as Yaml};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::error::{FieldError, FieldErrorKind, Invalid};
use crate::kind::{Kind, name_of};

/// Limit on the count of a request body, and of the object that an update leaves.
pub const MAX: usize = 500_000;
/// A count that is harmless even on top of [`MAX`].
pub const SMALL: usize = 20_000;
/// No text counts more per byte than a list of empty maps, except through YAML aliases.
pub const MAX_PER_BYTE: usize = 8;
/// `serde_json` parses the string under this key as JSON, beyond the reach of the count and of its
/// own nesting limit. A value with this key therefore exceeds every limit.
pub const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

/// A map with members allocates a B-tree node of 640 bytes.
const MAP: usize = 8;
/// Even an empty map in a list decodes to a whole struct.
const LIST_ITEM_MAP: usize = 16;

/// A count exceeds [`MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "more than {MAX} values, where a map counts as {MAP} and a map in a list as {LIST_ITEM_MAP}; \
     split the object into smaller ones"
)]
pub struct TooMany;

/// The count of a map without its members. Every other value counts as 1.
#[must_use]
pub fn of_map(is_list_item: bool, is_empty: bool) -> usize {
    match (is_list_item, is_empty) {
        (true, _) => LIST_ITEM_MAP,
        (false, false) => MAP,
        (false, true) => 1,
    }
}

/// Counts JSON text up to its first error, as far as a parser would read it, and builds nothing.
#[must_use]
pub fn of_json(text: &[u8]) -> usize {
    scan(text).0
}

/// Counts a parsed value.
#[must_use]
pub fn of_value(value: &Value) -> usize {
    let mut total = 0;
    // A value has no syntax errors.
    let _ = Counter { total: &mut total, is_list_item: false }.deserialize(value);
    total
}

/// The most that [`crate::manifest::parse_yaml`] builds from a body; exact if that is JSON.
#[must_use]
pub fn of_yaml(body: &[u8]) -> usize {
    let (as_json, is_json) = scan(body);
    if is_json {
        return as_json;
    }
    let may_have_aliases = body.contains(&b'&') && body.contains(&b'*');
    let bound = if may_have_aliases { MAX } else { body.len().saturating_mul(MAX_PER_BYTE) };
    bound.min(MAX).max(as_json)
}

pub(crate) fn of_node(node: &Node, is_list_item: bool) -> usize {
    match &node.value {
        Yaml::Sequence(items) => {
            items.iter().map(|item| of_node(item, true)).fold(1, usize::saturating_add)
        }
        Yaml::Mapping(_) if node.get(RAW_VALUE_KEY).is_some() => usize::MAX,
        Yaml::Mapping(entries) => {
            let own = of_map(is_list_item, entries.is_empty());
            entries.iter().map(|one| of_node(&one.value, false)).fold(own, usize::saturating_add)
        }
        _ => 1,
    }
}

/// Checks the count of a request body. `stored` is that of the object which it changes, if any: one
/// that is over the limit already can still be sent back with small edits.
///
/// # Errors
/// When the body has too many values.
pub fn check_body(body: usize, stored: usize) -> Result<(), TooMany> {
    if body <= MAX || body < stored.saturating_add(SMALL) { Ok(()) } else { Err(TooMany) }
}

/// Keeps an object from growing past the limit through a series of small patches. One that is over
/// the limit already can change as long as none of its large parts grows.
///
/// # Errors
/// When the update leaves too many values.
pub fn check_update(kind: &Kind, new: &Value, old: &Value) -> Result<(), Invalid> {
    if of_value(new) <= MAX {
        return Ok(());
    }
    if parts(new).into_iter().zip(parts(old)).all(|(new, old)| new <= old.max(SMALL)) {
        return Ok(());
    }
    let error = FieldError::new(FieldErrorKind::TooLong, "", None, TooMany.to_string());
    Err(Invalid::new(kind, name_of(new), vec![error]))
}

/// The counts of `managedFields`, the other metadata, the status, and the rest.
fn parts(object: &Value) -> [usize; 4] {
    let [metadata, status] = ["metadata", "status"].map(|field| of_value(&object[field]));
    let managed = of_value(&object["metadata"]["managedFields"]);
    let fields = object.as_object().into_iter().flatten();
    let rest = fields.filter(|(field, _)| !matches!(field.as_str(), "metadata" | "status"));
    let rest = rest.map(|(_, value)| of_value(value)).fold(0, usize::saturating_add);
    [managed, metadata.saturating_sub(managed), status, rest]
}

/// The count, and whether the text is valid JSON.
fn scan(text: &[u8]) -> (usize, bool) {
    let mut total = 0;
    let mut parser = serde_json::Deserializer::from_slice(text);
    let read = Counter { total: &mut total, is_list_item: false }.deserialize(&mut parser);
    (total, read.and_then(|()| parser.end()).is_ok())
}

/// Adds one value and its members to `total`.
struct Counter<'a> {
    total: &'a mut usize,
    is_list_item: bool,
}

impl Counter<'_> {
    fn add(&mut self, count: usize) {
        *self.total = self.total.saturating_add(count);
    }

    fn scalar<E>(mut self) -> Result<(), E> {
        self.add(1);
        Ok(())
    }

    fn member(&mut self, is_list_item: bool) -> Counter<'_> {
        Counter { total: self.total, is_list_item }
    }
}

impl<'de> DeserializeSeed<'de> for Counter<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Counter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.scalar()
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<(), E> {
        self.scalar()
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<(), E> {
        self.scalar()
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<(), E> {
        self.scalar()
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<(), E> {
        self.scalar()
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        self.scalar()
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        self.add(1);
        while items.next_element_seed(self.member(true))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut key = map.next_key_seed(IsRawValueKey)?;
        self.add(of_map(self.is_list_item, key.is_none()));
        while let Some(is_raw) = key {
            if is_raw {
                self.add(usize::MAX);
            }
            map.next_value_seed(self.member(false))?;
            key = map.next_key_seed(IsRawValueKey)?;
        }
        Ok(())
    }
}

/// Reads a key, and returns whether it is [`RAW_VALUE_KEY`].
struct IsRawValueKey;

impl<'de> DeserializeSeed<'de> for IsRawValueKey {
    type Value = bool;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for IsRawValueKey {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: de::Error>(self, key: &str) -> Result<bool, E> {
        Ok(key == RAW_VALUE_KEY)
    }
}

#[cfg(test)]
#[path = "count_test.rs"]
mod tests;
