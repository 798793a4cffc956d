//! Range queries at the latest or a past revision, with etcd's filters, sorting and limits.
//!
//! Each page of a range at an old revision counts all the keys after it, which etcd has in memory.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use super::apply_error::ApplyError;
use super::check::unknown;
use super::codec::{
    self, Change, Header, SubRevision, decode_record, index_prefix, split_index_key, split_record,
    unescape,
};
use super::overlay::try_scan;
use crate::backend::{BackendError, Direction, Keyspace, View};
use crate::command::Rejection;
use crate::types::{
    EventType, KeyRange, KeyValue, RangeRequest, RangeResponse, Revision, SortOrder, SortTarget,
};

/// The current and compaction revisions of the state being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadPoint {
    pub revision: Revision,
    pub compact_revision: Revision,
}

impl ReadPoint {
    /// Checks that `revision` (0: the latest) is readable.
    pub fn check(self, revision: Revision) -> Result<(), Rejection> {
        if revision > self.revision {
            return Err(Rejection::FutureRevision(self.revision));
        }
        if revision != 0 && revision < self.compact_revision {
            return Err(Rejection::Compacted(self.compact_revision));
        }
        Ok(())
    }
}

pub(super) fn range<V: View>(
    view: &V,
    request: &RangeRequest,
    at: ReadPoint,
) -> Result<RangeResponse, ApplyError> {
    at.check(request.revision)?;
    let mut selection = Selection::new(request)?;
    if request.revision != 0 && request.revision != at.revision {
        selection.read_old(view)?;
    } else if request.range.is_single() {
        return Ok(single(request, view.get(Keyspace::Latest, &request.range.key)?, at)?);
    } else {
        selection.read_latest(view)?;
    }
    Ok(selection.finish(at.revision))
}

/// Builds the response to a single-key request from the key's current record.
pub(super) fn single(
    request: &RangeRequest,
    record: Option<Bytes>,
    at: ReadPoint,
) -> Result<RangeResponse, BackendError> {
    let mut selection = Selection::new(request)?;
    if let Some(record) = record {
        selection.offer_owned(request.range.key.clone(), &record)?;
    }
    Ok(selection.finish(at.revision))
}

/// Collects the results of a range request from the scanned keys.
struct Selection<'r> {
    request: &'r RangeRequest,
    order: SortOrder,
    target: SortTarget,
    /// Maximum keys to collect. One more than the limit, to compute `more`.
    take: usize,
    with_value: bool,
    count: u64,
    kvs: Vec<KeyValue>,
}

impl<'r> Selection<'r> {
    fn new(request: &'r RangeRequest) -> Result<Self, BackendError> {
        let known = |_| unknown("sort order");
        let target = SortTarget::try_from(request.sort_target).map_err(known)?;
        let order = match SortOrder::try_from(request.sort_order).map_err(known)? {
            // As in etcd, a sort target without an order means ascending.
            SortOrder::None if target != SortTarget::Key => SortOrder::Ascend,
            order => order,
        };
        let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
        let take = match (request.count_only, target, limit) {
            (true, _, _) => 0,
            (false, SortTarget::Key, 1..) => limit.saturating_add(1),
            _ => usize::MAX,
        };
        let with_value = !request.keys_only || target == SortTarget::Value;
        Ok(Self { request, order, target, take, with_value, count: 0, kvs: Vec::new() })
    }

    /// The scan direction. It gives the final order when sorting by key; other targets are sorted
    /// afterwards.
    fn direction(&self) -> Direction {
        match (self.target, self.order) {
            (SortTarget::Key, SortOrder::Descend) => Direction::Backward,
            _ => Direction::Forward,
        }
    }

    fn wants(&self, header: Header) -> bool {
        let within = |value, min, max| value >= min && (max == 0 || value <= max);
        let r = self.request;
        within(header.mod_revision, r.min_mod_revision, r.max_mod_revision)
            && within(header.create_revision, r.min_create_revision, r.max_create_revision)
    }

    /// Counts a key, and keeps it if it passes the filters. Records beyond the limit are not
    /// decoded.
    fn offer(&mut self, key: &[u8], record: &[u8]) -> Result<(), BackendError> {
        self.count += 1;
        if self.kvs.len() < self.take && self.wants(split_record(record)?.0) {
            self.kvs.push(codec::copy_record(key, record, self.with_value)?);
        }
        Ok(())
    }

    /// Like `offer`, without copying the value.
    fn offer_owned(&mut self, key: Bytes, record: &Bytes) -> Result<(), BackendError> {
        self.count += 1;
        if self.kvs.len() < self.take && self.wants(split_record(record)?.0) {
            self.kvs.push(decode_record(key, record)?);
        }
        Ok(())
    }

    fn read_latest(&mut self, view: &impl View) -> Result<(), BackendError> {
        let KeyRange { key, end } = &self.request.range;
        let end = (!self.request.range.is_unbounded()).then_some(end.as_ref());
        try_scan(view, Keyspace::Latest, key, end, self.direction(), |key, record| {
            self.offer(key, record)?;
            Ok(ControlFlow::Continue(()))
        })
    }

    fn read_old(&mut self, view: &impl View) -> Result<(), BackendError> {
        let RangeRequest { range, revision, .. } = self.request;
        keys_at(view, range, *revision, self.direction(), |prefix, moment| {
            if self.kvs.len() >= self.take {
                self.count += 1;
                return Ok(());
            }
            self.offer_owned(unescape(prefix)?, &record_at(view, moment)?)
        })
    }

    fn finish(mut self, revision: Revision) -> RangeResponse {
        if self.target != SortTarget::Key {
            let (target, descending) = (self.target, self.order == SortOrder::Descend);
            // The sort is stable, so ties stay in key order.
            self.kvs.sort_by(|a, b| {
                let order = compare(a, b, target);
                if descending { order.reverse() } else { order }
            });
        }
        let limit = usize::try_from(self.request.limit).unwrap_or(usize::MAX);
        let more = limit != 0 && self.kvs.len() > limit;
        if more {
            self.kvs.truncate(limit);
        }
        if self.request.keys_only {
            self.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        RangeResponse { kvs: self.kvs, more, count: self.count, revision }
    }
}

fn compare(a: &KeyValue, b: &KeyValue, target: SortTarget) -> Ordering {
    match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    }
}

/// Visits each key (as an index prefix) that existed at `revision`, with its last change. Buffers
/// only one key at a time, because every page of a list counts all remaining keys.
fn keys_at(
    view: &impl View,
    range: &KeyRange,
    revision: Revision,
    direction: Direction,
    mut visit: impl FnMut(&[u8], SubRevision) -> Result<(), BackendError>,
) -> Result<(), BackendError> {
    let mut done = |prefix: &[u8], last| match last {
        Some((moment, EventType::Put)) => visit(prefix, moment),
        _ => Ok(()),
    };
    // The key being scanned, and its newest change so far.
    let (mut current, mut last) = (Vec::new(), None);
    let (start, end) = (index_prefix(&range.key), index_end(range));
    try_scan(view, Keyspace::Index, &start, end.as_deref(), direction, |key, mark| {
        let (prefix, moment) = split_index_key(key)?;
        if prefix != current {
            done(&current, last.take())?;
            prefix.clone_into(&mut current);
        }
        if moment.revision <= revision && last.is_none_or(|(before, _)| before < moment) {
            last = Some((moment, codec::parse_mark(mark)?));
        }
        Ok::<_, BackendError>(ControlFlow::Continue(()))
    })?;
    done(&current, last)
}

fn index_end(range: &KeyRange) -> Option<BytesMut> {
    if range.is_single() {
        let mut end = index_prefix(&range.key);
        // Sorts after every sub-revision that can follow the prefix.
        end.extend_from_slice(&[0xff; 13]);
        return Some(end);
    }
    (!range.is_unbounded()).then(|| index_prefix(&range.end))
}

/// Reads the record that the put at `moment` wrote.
pub(super) fn record_at(view: &impl View, moment: SubRevision) -> Result<Bytes, BackendError> {
    let change = view
        .get(Keyspace::History, &moment.encode())?
        .ok_or_else(|| codec::corrupt("index: its history entry is missing"))?;
    let parsed = Change::decode(&change)?;
    Ok(change.slice(change.len() - parsed.record.len()..))
}

/// The last change to `key` before `moment`, if any.
pub(super) fn change_before(
    view: &impl View,
    key: &[u8],
    moment: SubRevision,
) -> Result<Option<(SubRevision, EventType)>, BackendError> {
    let start = index_prefix(key);
    let end = codec::index_key(key, moment);
    let mut found = None;
    try_scan(view, Keyspace::Index, &start, Some(&end), Direction::Backward, |entry, value| {
        found = Some((split_index_key(entry)?.1, codec::parse_mark(value)?));
        Ok::<_, BackendError>(ControlFlow::Break(()))
    })?;
    Ok(found)
}
