//! State hashes for comparing replicas. XXH3 is stable across platforms and releases.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::codec::{Counters, SubRevision};
use super::compact::garbage;
use super::overlay::try_scan;
use crate::backend::{BackendError, Direction, Keyspace, View};
use crate::types::Revision;

/// Hashes the current records and the revision.
pub(super) fn present(view: &impl View) -> Result<u64, BackendError> {
    let mut hash = Xxh3Default::new();
    hash.update(&Counters::load(view)?.revision.to_be_bytes());
    view.scan(Keyspace::Latest, &[], None, Direction::Forward, &mut |key, record| {
        hash.update(&record_hash(key, record).to_be_bytes());
        ControlFlow::Continue(())
    })?;
    Ok(hash.digest())
}

/// Reads every record, and passes its size to `pace`. Returns false if the current records do not
/// match the hash that `apply` maintains.
///
/// # Errors
/// If the storage fails.
pub fn scrub(view: &impl View, pace: &mut dyn FnMut(usize)) -> Result<bool, BackendError> {
    let mut sum = 0u64;
    for space in Keyspace::ALL {
        view.scan(space, &[], None, Direction::Forward, &mut |key, record| {
            if space == Keyspace::Latest {
                sum = sum.wrapping_add(record_hash(key, record));
            }
            pace(key.len() + record.len());
            ControlFlow::Continue(())
        })?;
    }
    Ok(Counters::load(view)?.content == sum)
}

/// Hashes a key and its record. A sum of these hashes can be updated incrementally.
pub(super) fn record_hash(key: &[u8], record: &[u8]) -> u64 {
    let mut hash = Xxh3Default::new();
    hash.update(&(key.len() as u64).to_be_bytes());
    hash.update(key);
    hash.update(record);
    hash.digest()
}

/// Hashes all changes up to `revision` that survive compaction.
pub(super) fn history(
    view: &impl View,
    revision: Revision,
    compact_revision: Revision,
) -> Result<u32, BackendError> {
    let unswept = unswept(view, compact_revision)?;
    let mut hash = Xxh3Default::new();
    let end = SubRevision::first(revision + 1).encode();
    try_scan(view, Keyspace::History, &[], Some(&end), Direction::Forward, |place, change| {
        if !unswept.contains(&SubRevision::decode(place)?) {
            hash.update(place);
            hash.update(&xxh3_64(change).to_be_bytes());
        }
        Ok::<_, BackendError>(ControlFlow::Continue(()))
    })?;
    // Truncation is fine: all bits of the hash are equally well mixed.
    Ok(hash.digest() as u32)
}

/// Garbage that is not swept yet. It is excluded from the hash, because replicas sweep at their own
/// pace.
fn unswept(view: &impl View, compacted: Revision) -> Result<BTreeSet<SubRevision>, BackendError> {
    let (mut all, mut next) = (BTreeSet::new(), Some(Bytes::new()));
    while let Some(start) = next {
        let found = garbage(view, &start, compacted)?;
        all.extend(found.garbage.iter().map(|change| change.moment));
        next = found.next;
    }
    Ok(all)
}
