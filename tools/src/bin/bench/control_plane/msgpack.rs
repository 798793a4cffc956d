//! MessagePack encoder for Nomad's RPC requests. It always picks the widest form of a type, which
//! every decoder accepts.

use anyhow::{Context as _, Result};
use serde_json::Value;

const NIL: u8 = 0xc0;
const FALSE: u8 = 0xc2;
const TRUE: u8 = 0xc3;
const INT_64: u8 = 0xd3;
const STR_32: u8 = 0xdb;
const ARRAY_32: u8 = 0xdd;
const MAP_32: u8 = 0xdf;

/// Appends `value`, whose numbers must be integers, to `out`.
pub fn encode(value: &Value, out: &mut Vec<u8>) -> Result<()> {
    match value {
        Value::Null => out.push(NIL),
        Value::Bool(value) => out.push(if *value { TRUE } else { FALSE }),
        Value::Number(number) => {
            let integer = number.as_i64().with_context(|| format!("{number} is not an integer"))?;
            out.push(INT_64);
            out.extend(integer.to_be_bytes());
        }
        Value::String(text) => string(text, out)?,
        Value::Array(items) => {
            header(ARRAY_32, items.len(), out)?;
            items.iter().try_for_each(|item| encode(item, out))?;
        }
        Value::Object(members) => {
            header(MAP_32, members.len(), out)?;
            for (name, member) in members {
                string(name, out)?;
                encode(member, out)?;
            }
        }
    }
    Ok(())
}

fn string(text: &str, out: &mut Vec<u8>) -> Result<()> {
    header(STR_32, text.len(), out)?;
    out.extend(text.as_bytes());
    Ok(())
}

fn header(marker: u8, length: usize, out: &mut Vec<u8>) -> Result<()> {
    out.push(marker);
    out.extend(u32::try_from(length)?.to_be_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_values_are_encoded_and_fractions_refused() {
        let mut out = Vec::new();
        encode(&json!({"a": [null, true, 258]}), &mut out).unwrap();
        let map_and_key: &[u8] = b"\xdf\0\0\0\x01\xdb\0\0\0\x01a";
        assert_eq!(out, [map_and_key, b"\xdd\0\0\0\x03\xc0\xc3\xd3\0\0\0\0\0\0\x01\x02"].concat());
        assert!(encode(&json!(0.5), &mut out).is_err());
    }
}
