//! Snapshot file verification in a single pass, without opening a database.

use std::io::{self, Read};

use bytes::Bytes;

use super::codec::{COUNTERS_KEY, Counters, decode_record};
use super::hash::record_hash;
use super::instances::incarnation_in;
use crate::backend::Keyspace;
use crate::snapshot_file::read_snapshot_file;
use crate::types::{KeyValue, Revision};
use crate::version::ClusterVersion;

/// The revision, cluster version and origin of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    pub revision: Revision,
    pub cluster_version: ClusterVersion,
    /// The source cluster's incarnation. `None` in files from release 0.1.
    pub incarnation: Option<u64>,
}

/// Verifies a snapshot file's checksum, version and content hash, and returns its revision. `meta`
/// receives the records of [`Keyspace::Meta`].
///
/// # Errors
/// [`io::ErrorKind::Unsupported`] if this binary cannot read the version. Other kinds if the file
/// is corrupt or unreadable.
pub fn verify_snapshot_file(
    from: impl Read,
    meta: impl FnMut(Bytes, Bytes),
) -> io::Result<Revision> {
    Ok(scan(from, meta, |_, _| Ok(()))?.revision)
}

/// Verifies a snapshot file like [`verify_snapshot_file`], and passes each key that exists at its
/// revision to `visit`, in order. The keys can be trusted only once this has returned `Ok`.
///
/// # Errors
/// As [`verify_snapshot_file`], or if `visit` fails.
pub fn scan_snapshot_file(
    from: impl Read,
    mut visit: impl FnMut(KeyValue) -> io::Result<()>,
) -> io::Result<SnapshotHeader> {
    let latest = |key: Bytes, record: Bytes| match decode_record(key, &record) {
        Ok(kv) => visit(kv),
        Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
    };
    scan(from, |_, _| {}, latest)
}

fn scan(
    from: impl Read,
    mut meta: impl FnMut(Bytes, Bytes),
    mut latest: impl FnMut(Bytes, Bytes) -> io::Result<()>,
) -> io::Result<SnapshotHeader> {
    let (mut content, mut counters, mut incarnation) = (0_u64, None, None);
    read_snapshot_file(from, |space, key, value| {
        match space {
            Keyspace::Latest => {
                content = content.wrapping_add(record_hash(&key, &value));
                latest(key, value)?;
            }
            Keyspace::Meta if key == COUNTERS_KEY => counters = Some(value),
            Keyspace::Meta => {
                incarnation = incarnation_in(&key, &value).or(incarnation);
                meta(key, value);
            }
            _ => {}
        }
        Ok(())
    })?;
    let damaged = |reason| io::Error::new(io::ErrorKind::InvalidData, reason);
    let counters = counters.ok_or_else(|| damaged("the file contains no store state"))?;
    // The checksum matched, so unparsable counters must come from another release.
    let counters = Counters::parse(counters)
        .map_err(|error| io::Error::new(io::ErrorKind::Unsupported, error.to_string()))?;
    if counters.content != content {
        return Err(damaged("content hash mismatch"));
    }
    Ok(SnapshotHeader {
        revision: counters.revision,
        cluster_version: counters.version(),
        incarnation,
    })
}
