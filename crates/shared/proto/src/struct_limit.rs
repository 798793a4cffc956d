//! Limit on the maps of a `google.protobuf.Struct` in a request, checked on the wire format.
//!
//! Six bytes decode to a map of 640, and a message is decoded before its handler can count values
//! or take permits.

use std::any::TypeId;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

use crate::v1;

/// Non-empty maps of one request. No object within the API's limit on values has more.
const MAX_MAPS: usize = 62_500;
/// prost refuses messages that are nested more deeply.
const MAX_DEPTH: usize = 100;

/// The messages between a request and its maps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Message {
    Struct,
    Entry,
    Value,
    List,
}

/// Checks an encoded message of type `U`. Malformed input is left to the decoder.
pub(crate) fn check<U: 'static>(encoded: &[u8]) -> Result<(), Status> {
    let contents = [
        (TypeId::of::<v1::CreateRequest>(), 4, Message::Struct),
        (TypeId::of::<v1::UpdateRequest>(), 5, Message::Struct),
        (TypeId::of::<v1::ApplyRequest>(), 4, Message::Struct),
        (TypeId::of::<v1::PatchRequest>(), 9, Message::Value),
    ];
    let Some((_, number, message)) = contents.into_iter().find(|one| one.0 == TypeId::of::<U>())
    else {
        return Ok(());
    };
    let content = nested(encoded).filter(|field| field.0 == number);
    if content.map(|(_, bytes)| maps(message, bytes, 0)).sum::<usize>() > MAX_MAPS {
        return Err(Status::invalid_argument(format!(
            "content has more than {MAX_MAPS} maps; split the object into smaller ones"
        )));
    }
    Ok(())
}

fn maps(message: Message, encoded: &[u8], depth: usize) -> usize {
    if depth > MAX_DEPTH {
        return 0;
    }
    let below = nested(encoded).filter_map(|(number, bytes)| {
        let inner = match (message, number) {
            (Message::Struct, 1) => Message::Entry,
            (Message::Entry, 2) | (Message::List, 1) => Message::Value,
            (Message::Value, 5) => Message::Struct,
            (Message::Value, 6) => Message::List,
            _ => return None,
        };
        Some(maps(inner, bytes, depth + 1))
    });
    usize::from(message == Message::Struct && !encoded.is_empty()) + below.sum::<usize>()
}

/// The numbers and contents of the length-delimited fields, up to the first error.
fn nested(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            if wire_type != WireType::LengthDelimited {
                skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
                continue;
            }
            let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
            // prost notices a length that exceeds its message only after decoding the field.
            let (content, after) = rest.split_at(length.min(rest.len()));
            rest = after;
            return Some((number, content));
        }
    })
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_types::value::Kind;
    use prost_types::{ListValue, Struct, Value};

    use super::*;

    fn verdicts(maps: usize) -> [bool; 4] {
        let map = |value| Struct { fields: [("a".to_owned(), value)].into() };
        let value = |kind| Value { kind: Some(kind) };
        let values = vec![value(Kind::StructValue(map(Value::default()))); maps - 1];
        let object = map(value(Kind::ListValue(ListValue { values })));
        let content = || Some(object.clone());
        let create = v1::CreateRequest { content: content(), dry_run: true, ..Default::default() };
        let update = v1::UpdateRequest { content: content(), ..Default::default() };
        let apply = v1::ApplyRequest { content: content(), ..Default::default() };
        let content = Some(value(Kind::StructValue(object)));
        let patch = v1::PatchRequest { content, ..Default::default() };
        [
            check::<v1::CreateRequest>(&create.encode_to_vec()).is_ok(),
            check::<v1::UpdateRequest>(&update.encode_to_vec()).is_ok(),
            check::<v1::ApplyRequest>(&apply.encode_to_vec()).is_ok(),
            check::<v1::PatchRequest>(&patch.encode_to_vec()).is_ok(),
        ]
    }

    #[test]
    fn every_request_with_a_struct_is_limited() {
        assert_eq!(verdicts(MAX_MAPS), [true; 4]);
        assert_eq!(verdicts(MAX_MAPS + 1), [false; 4]);
    }
}
