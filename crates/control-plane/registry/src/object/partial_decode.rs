//! Partial JSON decoder: extracts an object's metadata, its selectable fields and the byte offset
//! for its resourceVersion in one pass, without building a tree.
//!
//! This is a hot path: every master runs it for every write.

use std::borrow::Cow;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::Kind;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, de};
use serde_json::Value;

use super::fields::Fields;
use super::metadata::MetadataSeed;

/// Byte offsets of the most frequently written parts of an object's JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldOffsets {
    /// The offset just after the opening brace of `spec`.
    pub spec: Option<usize>,
    /// The byte range of the value of `status`.
    pub status: Option<(usize, usize)>,
    /// The byte range of the value of `metadata.managedFields`.
    pub managed_fields: Option<(usize, usize)>,
}

/// The parts of an object's JSON that are extracted on every write.
#[derive(Clone, Debug)]
pub(crate) struct ScannedObject {
    pub meta: ObjectMeta,
    pub fields: Fields,
    /// The offset just after the opening brace of `metadata`; `None` if the JSON is not in the
    /// registry's format.
    pub inside: Option<usize>,
    pub offsets: FieldOffsets,
}

/// Scans an object's JSON. `None` if it has no metadata.
///
/// # Errors
/// If `text` is not a JSON object, or its metadata is invalid.
pub(crate) fn scan_metadata(
    kind: &'static Kind,
    text: &[u8],
) -> Result<Option<ScannedObject>, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let stored = (&mut deserializer).deserialize_map(RootVisitor { kind, text })?;
    deserializer.end()?;
    Ok(stored)
}

/// A JSON object key, borrowed unless it contains escapes.
#[derive(Deserialize)]
pub(super) struct Key<'a>(#[serde(borrow)] pub Cow<'a, str>);

struct RootVisitor<'a> {
    kind: &'static Kind,
    text: &'a [u8],
}

impl<'a> Visitor<'a> for RootVisitor<'a> {
    type Value = Option<ScannedObject>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut stored: Option<ScannedObject> = None;
        let mut offsets = FieldOffsets::default();
        let (mut status, mut odd) = (None, false);
        let mut fields = Fields::default();
        let wanted = self.kind.selectable.iter().map(|path| place(self.kind, path));
        let wanted: Vec<_> = (0..=u8::MAX).zip(wanted).collect();
        while let Some(Key(key)) = map.next_key()? {
            if let Some(begin) = status.take() {
                // The status ends before the `,"` that precedes this key.
                let end = place_in(self.text, &key).and_then(|start| start.checked_sub(2));
                offsets.status = end.map(|end| (begin, end));
                odd |= end.is_none();
            }
            match &*key {
                "metadata" => {
                    let inside = behind(self.text, &key, b"\":{");
                    let (meta, managed_fields) = map.next_value_seed(MetadataSeed(self.text))?;
                    offsets.managed_fields = managed_fields;
                    stored =
                        Some(ScannedObject { meta, fields: Fields::default(), inside, offsets });
                    continue;
                }
                "spec" => offsets.spec = behind(self.text, &key, b"\":{"),
                "status" => {
                    status = behind(self.text, &key, b"\":");
                    odd |= status.is_none();
                }
                _ => {}
            }
            map.next_value_seed(FieldPicker { wanted: below(&wanted, &key), fields: &mut fields })?;
        }
        if let (Some(begin), Some((b'}', before))) = (status, self.text.split_last()) {
            offsets.status = Some((begin, before.len()));
        }
        if odd {
            // Disable splicing if the status was not located, so that no second status is added.
            (offsets.spec, offsets.status) = (None, None);
        }
        fields.shrink_to_fit();
        Ok(stored.map(|stored| ScannedObject { fields, offsets, ..stored }))
    }
}

/// The offset of `key` in `text`, if it is borrowed from `text`.
fn place_in(text: &[u8], key: &str) -> Option<usize> {
    let start = (key.as_ptr() as usize).checked_sub(text.as_ptr() as usize)?;
    // An owned key points outside `text`.
    let end = start.checked_add(key.len())?;
    (end <= text.len()).then_some(start)
}

/// The offset after `key` and `following`, if `following` comes directly after the key in `text`.
pub(super) fn behind(text: &[u8], key: &str, following: &[u8]) -> Option<usize> {
    let end = place_in(text, key)? + key.len();
    let behind = end.checked_add(following.len())?;
    (text.get(end..behind)? == following).then_some(behind)
}

/// Maps a field selector's path to the field's path in the JSON.
fn place(kind: &Kind, path: &'static str) -> &'static str {
    match path {
        _ if kind.is_custom() => path,
        // kubectl's name for the component that reported an event.
        "source" => "source.component",
        // The selector name for a Job's count of succeeded pods.
        "status.successful" => "status.succeeded",
        // Pods have one address.
        "status.podIPs" => "status.podIP",
        _ => path,
    }
}

/// The value that selectors see for an unset field, if it is not the empty string.
pub(crate) fn unset(kind: &Kind, path: &str) -> Option<&'static str> {
    let value = match path {
        "spec.unschedulable" | "spec.hostNetwork" => "false",
        "status.replicas" | "status.successful" => "0",
        _ => return None,
    };
    (kind.selectable.contains(&path) && !kind.is_custom()).then_some(value)
}

/// The paths that start with `key`, with that segment removed.
fn below<'p>(wanted: &[(u8, &'p str)], key: &str) -> Vec<(u8, &'p str)> {
    let below = wanted.iter().filter_map(|(index, rest)| {
        let rest = rest.strip_prefix(key)?;
        let rest = if rest.is_empty() { rest } else { rest.strip_prefix('.')? };
        (!key.contains('.')).then_some((*index, rest))
    });
    below.collect()
}

/// Extracts the wanted fields from a value and skips the rest.
struct FieldPicker<'p, 'f> {
    /// The index of each wanted path, with its remaining segments below this value.
    wanted: Vec<(u8, &'p str)>,
    fields: &'f mut Fields,
}

impl<'de> DeserializeSeed<'de> for FieldPicker<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if self.wanted.is_empty() {
            return IgnoredAny::deserialize(deserializer).map(|_| ());
        }
        if self.wanted.iter().all(|(_, rest)| !rest.is_empty()) {
            return deserializer.deserialize_any(self);
        }
        let value = Value::deserialize(deserializer)?;
        for (index, rest) in self.wanted {
            let mut parts = rest.split('.').filter(|part| !part.is_empty());
            match parts.try_fold(&value, |value, part| value.get(part)) {
                Some(Value::String(text)) => self.fields.push(index, text),
                Some(Value::Null) | None => {}
                Some(other) => self.fields.push(index, &other.to_string()),
            }
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for FieldPicker<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(Key(key)) = map.next_key()? {
            let wanted = below(&self.wanted, &key);
            map.next_value_seed(FieldPicker { wanted, fields: &mut *self.fields })?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    // Scalars have no nested fields to extract.
    fn visit_bool<E: de::Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
#[path = "partial_decode_test.rs"]
mod tests;
