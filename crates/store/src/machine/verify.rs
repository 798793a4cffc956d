//! Snapshot file verification in a single pass, without opening a database.

use std::io::{self, Read};

use bytes::Bytes;

use super::codec::{COUNTERS_KEY, Counters};
use super::hash::record_hash;
use crate::backend::Keyspace;
use crate::snapshot_file::read_snapshot_file;
use crate::types::Revision;

/// Checks an image's checksum, its version and its content hash, and returns its revision. `meta`
/// gets the records of [`Keyspace::Meta`].
///
/// # Errors
/// [`io::ErrorKind::Unsupported`] for a version that this binary does not read; else when the image
/// is damaged or cannot be read.
pub fn verify_snapshot_file(
    from: impl Read,
    mut meta: impl FnMut(Bytes, Bytes),
) -> io::Result<Revision> {
    let (mut content, mut counters) = (0_u64, None);
    read_snapshot_file(from, |space, key, value| {
        match space {
            Keyspace::Latest => content = content.wrapping_add(record_hash(&key, &value)),
            Keyspace::Meta if key == COUNTERS_KEY => counters = Some(value),
            Keyspace::Meta => meta(key, value),
            _ => {}
        }
        Ok(())
    })?;
    let damaged = |reason| io::Error::new(io::ErrorKind::InvalidData, reason);
    let counters = counters.ok_or_else(|| damaged("the file contains no store state"))?;
    // The checksum is right, so counters that do not parse are another release's.
    let counters = Counters::parse(counters)
        .map_err(|error| io::Error::new(io::ErrorKind::Unsupported, error.to_string()))?;
    if counters.content != content {
        return Err(damaged("content hash mismatch"));
    }
    Ok(counters.revision)
}
