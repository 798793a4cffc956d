//! JSON objects with a `checksum` field: the CRC-32C of the other fields, compact and sorted by name.

use std::io;

use serde::Serialize;
use serde_json::Value;

const FIELD: &str = "checksum";

/// An object that was read, without its checksum.
pub(crate) struct Decoded {
    pub value: Value,
    /// False if it had no checksum, as in files of release 0.3 and earlier.
    pub is_checked: bool,
}

pub(crate) fn encode(object: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut value = serde_json::to_value(object)?;
    value[FIELD] = checksum(&mut value).into();
    Ok(serde_json::to_vec_pretty(&value)?)
}

pub(crate) fn decode(bytes: &[u8]) -> io::Result<Decoded> {
    let mut value: Value = serde_json::from_slice(bytes)?;
    match value.as_object_mut().and_then(|object| object.remove(FIELD)) {
        Some(stored) if stored != checksum(&mut value) => {
            Err(io::Error::other("checksum mismatch"))
        }
        stored => Ok(Decoded { value, is_checked: stored.is_some() }),
    }
}

fn checksum(value: &mut Value) -> u32 {
    value.sort_all_objects();
    crc32c::crc32c(value.to_string().as_bytes())
}
