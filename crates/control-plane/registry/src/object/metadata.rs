//! Decodes an object's metadata without its `managedFields`.
//!
//! Decoded, `managedFields` takes about fifteen times the memory of its JSON, which is more than
//! the rest of a pod. Only writes and clients need it, and both use the JSON.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::partial_decode::{Key, behind};

/// Decodes metadata. Holds the whole object's JSON, to compute byte offsets.
pub(super) struct MetadataSeed<'a>(pub &'a [u8]);

/// The metadata, and the byte range of the omitted `managedFields` value.
type Metadata = (ObjectMeta, Option<(usize, usize)>);

impl<'a> DeserializeSeed<'a> for MetadataSeed<'a> {
    type Value = Metadata;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Metadata, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'a> Visitor<'a> for MetadataSeed<'a> {
    type Value = Metadata;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectMeta")
    }

    fn visit_map<A: MapAccess<'a>>(self, map: A) -> Result<Metadata, A::Error> {
        let mut members = Members { map, text: self.0, omitted: None };
        let meta = ObjectMeta::deserialize(MapAccessDeserializer::new(&mut members))?;
        Ok((meta, members.omitted))
    }
}

/// The members of `map` other than `managedFields`.
struct Members<'a, A> {
    map: A,
    text: &'a [u8],
    omitted: Option<(usize, usize)>,
}

impl<'a, A: MapAccess<'a>> MapAccess<'a> for Members<'a, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'a>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(Key(key)) = self.map.next_key()? {
            if key == "managedFields"
                && let Some(begin) = behind(self.text, &key, b"\":")
            {
                let value: &'a RawValue = self.map.next_value()?;
                self.omitted = behind(self.text, value.get(), b"").map(|end| (begin, end));
            } else {
                return seed.deserialize(StrDeserializer::new(&key)).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

#[cfg(test)]
#[path = "metadata_test.rs"]
mod tests;
