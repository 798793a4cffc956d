//! Text decoding: UTF-8 and UTF-16, with or without a byte order mark.

use std::borrow::Cow;

use crate::error::{Error, Position};

/// Decodes a file. The result has no byte order mark.
///
/// # Errors
/// When the bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err(Position::after("").error("UTF-32 is not supported; save the file as UTF-8"))
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // YAML has no NUL characters, so this is half of an ASCII character.
        [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
        let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
        Position::after(&valid).error("invalid UTF-8; save the file as UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, Error> {
    let invalid =
        |valid: &str| Position::after(valid).error("invalid UTF-16; save the file as UTF-8");
    let (units, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    for decoded in char::decode_utf16(units.iter().copied().map(unit)) {
        let decoded = decoded.map_err(|_| invalid(&text))?;
        text.push(decoded);
    }
    if rest.is_empty() { Ok(Cow::Owned(text)) } else { Err(invalid(&text)) }
}

#[cfg(test)]
#[path = "encoding_test.rs"]
mod tests;
