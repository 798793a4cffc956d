//! Restore execution: applies the staged changes and undoes the writes that raced with them.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;

use super::apply_error::ApplyError;
use super::codec::{Change, SubRevision, decode_record, split_record};
use super::history::previous;
use super::overlay::{Overlay, try_scan};
use super::range::ReadPoint;
use super::txn::{self, Changes};
use crate::backend::{BackendError, Direction, Keyspace, View};
use crate::command::Rejection;
use crate::staging::{RestoreRequest, STAGING_PREFIX, StagedChange, StagedChanges, checksum};
use crate::types::{KeyRange, KeyValue, Revision, prefix_end};

/// Executes a restore. Returns `None`, and writes nothing, if a racing write conflicts with it.
pub(super) fn execute<V: View>(
    state: &mut Overlay<'_, V>,
    request: &RestoreRequest,
    at: ReadPoint,
) -> Result<Option<Changes>, ApplyError> {
    if request.base_revision == 0 {
        return Err(Rejection::Invalid("base revision is not provided".into()).into());
    }
    // Replicas agree only on the history that is not compacted.
    at.check(request.base_revision)?;
    let (chunks, staged) = read_staged(&*state, request.checksum)?;
    let Some(mut writes) = undo_races(&*state, request, &staged)? else { return Ok(None) };
    for change in staged {
        if latest(&*state, &change.key)?.is_none_or(|kv| kv.lease == 0) {
            writes.push(change);
        }
    }
    writes.extend(chunks.into_iter().map(|key| StagedChange { key, value: None }));
    txn::write_all(state, writes, at).map(Some)
}

/// The keys of the staged chunks, and the changes that they hold.
fn read_staged(
    view: &impl View,
    expected: u64,
) -> Result<(Vec<Bytes>, Vec<StagedChange>), ApplyError> {
    let (mut keys, mut encoded) = (Vec::new(), Vec::<u8>::new());
    let end = prefix_end(STAGING_PREFIX);
    let visit = |key: &[u8], record: &[u8]| {
        keys.push(Bytes::copy_from_slice(key));
        encoded.extend_from_slice(split_record(record)?.1);
        Ok::<_, BackendError>(ControlFlow::Continue(()))
    };
    try_scan(view, Keyspace::Latest, STAGING_PREFIX, Some(&end[..]), Direction::Forward, visit)?;
    let intact = checksum(&encoded) == expected;
    match StagedChanges::decode(Bytes::from(encoded)) {
        Ok(staged) if intact => Ok((keys, staged.changes)),
        _ => Err(Rejection::Invalid("the staged restore is incomplete".into()).into()),
    }
}

/// Computes the writes that revert unstaged keys to their values at the base revision. Returns
/// `None` on a conflict.
fn undo_races(
    view: &impl View,
    request: &RestoreRequest,
    staged: &[StagedChange],
) -> Result<Option<Vec<StagedChange>>, BackendError> {
    let base = request.base_revision;
    let within = |ranges: &[KeyRange], key: &[u8]| ranges.iter().any(|range| range.contains(key));
    let staged_keys: BTreeSet<&Bytes> = staged.iter().map(|change| &change.key).collect();
    let deletions = staged.iter().filter(|change| change.value.is_none());
    let deleted: BTreeSet<&Bytes> = deletions.map(|change| &change.key).collect();
    let mut writes = Vec::new();
    for key in changed_after(view, base)? {
        if within(&request.guarded, &key) {
            return Ok(None);
        }
        if within(&request.kept, &key) || deleted.contains(&key) {
            continue;
        }
        let then = previous(view, &key, SubRevision::first(base + 1))?;
        let now = latest(view, &key)?;
        if then.iter().chain(&now).any(|kv| kv.lease != 0) {
            continue;
        }
        let recreated = now.as_ref().is_some_and(|kv| kv.create_revision > base);
        let stays = now.is_some() && !recreated && within(&request.updatable, &key);
        if recreated {
            writes.push(StagedChange { key: key.clone(), value: None });
        }
        match (staged_keys.contains(&key), stays, then) {
            (true, true, _) => return Ok(None),
            (false, false, Some(then)) => {
                writes.push(StagedChange { key, value: Some(then.value) })
            }
            _ => {}
        }
    }
    Ok(Some(writes))
}

/// The keys written after `revision`, other than the staged chunks.
fn changed_after(view: &impl View, revision: Revision) -> Result<BTreeSet<Bytes>, BackendError> {
    let mut keys = BTreeSet::new();
    let start = SubRevision::first(revision + 1).encode();
    try_scan(view, Keyspace::History, &start, None, Direction::Forward, |_, change| {
        let key = Change::decode(change)?.key;
        if !key.starts_with(STAGING_PREFIX) {
            keys.insert(Bytes::copy_from_slice(key));
        }
        Ok::<_, BackendError>(ControlFlow::Continue(()))
    })?;
    Ok(keys)
}

fn latest(view: &impl View, key: &Bytes) -> Result<Option<KeyValue>, BackendError> {
    view.get(Keyspace::Latest, key)?.map(|record| decode_record(key.clone(), &record)).transpose()
}
