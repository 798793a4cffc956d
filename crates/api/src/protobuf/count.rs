//! Counts the values that a protobuf body decodes to, without decoding it.

use quorate_objects::count::{self, RAW_VALUE_KEY};

use super::decode::{Envelope, MAX_DEPTH};
use super::schema::{Field, Message, Schema, Shape, Special, Type};
use super::wire::{Raw, Reader};

/// The value [`count`] of a body, up to the point where decoding would fail.
pub(crate) fn of_body(body: &[u8]) -> usize {
    Envelope::open(body).map_or(0, |envelope| members(envelope.root, envelope.raw, 0))
}

/// The fields of a message, up to the first error.
fn fields(bytes: &[u8]) -> impl Iterator<Item = (u32, Raw<'_>)> {
    let mut reader = Reader::new(bytes, 0);
    std::iter::from_fn(move || reader.next().ok().flatten())
}

fn members(message: &Message, bytes: &[u8], depth: usize) -> usize {
    if depth > MAX_DEPTH {
        return 0;
    }
    let mut previous = None;
    let known = fields(bytes).filter_map(|(number, raw)| {
        let field = message.fields.get(&number)?;
        let is_first = previous.replace(number) != Some(number);
        let own =
            if field.shape == Shape::Map && is_first { count::of_map(false, false) } else { 0 };
        Some(member(field, raw, depth).saturating_add(own))
    });
    known.fold(0, usize::saturating_add)
}

fn member(field: &Field, raw: Raw<'_>, depth: usize) -> usize {
    match (field.shape, field.kind, raw) {
        (Shape::Map, kind, Raw::Bytes(entry)) => {
            let parts = fields(entry).map(|part| match part {
                (1, Raw::Bytes(key)) if key == RAW_VALUE_KEY.as_bytes() => usize::MAX,
                (2, raw) => value(kind, raw, false, depth),
                _ => 0,
            });
            parts.fold(0, usize::saturating_add).max(1)
        }
        // A packed number takes at least one byte.
        (Shape::List, Type::Integer | Type::Bool, Raw::Bytes(packed)) => packed.len(),
        (shape, kind, raw) => value(kind, raw, shape == Shape::List, depth),
    }
}

fn value(kind: Type, raw: Raw<'_>, is_list_item: bool, depth: usize) -> usize {
    let (Type::Message(index), Raw::Bytes(bytes)) = (kind, raw) else { return 1 };
    // Schema indexes always refer to the schema's own messages.
    let message = &Schema::get().messages[index];
    match message.special {
        None | Some(Special::Items | Special::Union) => {
            let own = count::of_map(is_list_item, bytes.is_empty());
            members(message, bytes, depth + 1).saturating_add(own)
        }
        Some(Special::Json) => {
            let texts = fields(bytes).map(|(_, raw)| match raw {
                Raw::Bytes(text) => count::of_json(text),
                _ => 0,
            });
            texts.fold(1, usize::saturating_add)
        }
        Some(_) => 1,
    }
}
