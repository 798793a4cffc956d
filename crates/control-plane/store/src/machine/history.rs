//! Read path that runs concurrently with `apply`: lock-free access to the current and compacted
//! revisions ([`Published`]), and replay of past events for watchers.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use bytes::Bytes;

use super::codec::{Change, Counters, SubRevision, decode_record};
use super::overlay::try_scan;
use super::range::{ReadPoint, change_before, record_at};
use crate::backend::{Backend, BackendError, Direction, Keyspace, View};
use crate::error::StoreError;
use crate::types::{Event, EventType, KeyRange, KeyValue, Revision};
use crate::watch::History;

/// The revisions of the committed state, behind a seqlock. A reader that races with a commit loads
/// them from its view instead.
#[derive(Default)]
pub(super) struct Published {
    /// Odd while a commit is in progress.
    epoch: AtomicU64,
    revision: AtomicU64,
    compact_revision: AtomicU64,
}

impl Published {
    /// Runs `change`, which writes to the backend, and publishes the revisions that it returns.
    /// Must not be called concurrently.
    pub fn replace(
        &self,
        change: impl FnOnce() -> Result<ReadPoint, BackendError>,
    ) -> Result<(), BackendError> {
        self.epoch.fetch_add(1, SeqCst);
        let outcome = change();
        if let Ok(at) = outcome {
            self.revision.store(at.revision, SeqCst);
            self.compact_revision.store(at.compact_revision, SeqCst);
        }
        self.epoch.fetch_add(1, SeqCst);
        outcome.map(|_| ())
    }

    pub fn revision(&self) -> Revision {
        self.revision.load(SeqCst)
    }

    pub fn compact_revision(&self) -> Revision {
        self.compact_revision.load(SeqCst)
    }

    /// Runs `read` and returns its result with the matching revisions, or with `None` if it raced
    /// with a commit.
    pub fn beside<T>(&self, read: impl FnOnce() -> T) -> (T, Option<ReadPoint>) {
        let before = self.epoch.load(SeqCst);
        let found = read();
        let at = ReadPoint { revision: self.revision(), compact_revision: self.compact_revision() };
        let quiet = before.is_multiple_of(2) && self.epoch.load(SeqCst) == before;
        (found, quiet.then_some(at))
    }

    /// A view, and the revisions of exactly that view.
    pub fn view<'b, B: Backend>(
        &self,
        backend: &'b B,
    ) -> Result<(B::View<'b>, ReadPoint), BackendError> {
        let (view, at) = self.beside(|| backend.view());
        if let Some(at) = at {
            return Ok((view, at));
        }
        let Counters { revision, compact_revision, .. } = Counters::load(&view)?;
        Ok((view, ReadPoint { revision, compact_revision }))
    }
}

/// A history read for a watcher stops after this many changes, matching or not, so that it does not
/// block its thread for long.
const MAX_SCANNED_CHANGES: usize = 2048;
/// It also stops after this many bytes, which bounds the size of a watch batch.
const MAX_SCANNED_BYTES: usize = 4 * 1024 * 1024;

pub(super) struct BackendHistory<B> {
    backend: Arc<B>,
    published: Arc<Published>,
}

impl<B: Backend> BackendHistory<B> {
    pub fn new(backend: Arc<B>, published: Arc<Published>) -> Self {
        Self { backend, published }
    }
}

impl<B: Backend> History for BackendHistory<B> {
    fn events(
        &self,
        range: &KeyRange,
        from: Revision,
        to: Revision,
        limit: usize,
        prev_kv: bool,
    ) -> Result<Vec<(Revision, Vec<Event>)>, StoreError> {
        let (view, at) = self.published.view(&*self.backend)?;
        let to = to.min(at.revision);
        // `from > to` means that an older state has replaced the watched one.
        if from < at.compact_revision || from > to {
            return Err(StoreError::Compacted(at.compact_revision));
        }
        let mut reached = to;
        let mut found: Vec<(Revision, Vec<Event>)> = Vec::new();
        let (mut looked, mut bytes, mut matched, mut last) = (0, 0, 0, from);
        let visit = |place: &[u8], change: &[u8]| {
            let moment = SubRevision::decode(place)?;
            let enough =
                matched >= limit || looked >= MAX_SCANNED_CHANGES || bytes >= MAX_SCANNED_BYTES;
            if moment.revision != last && enough {
                reached = moment.revision - 1;
                return Ok(ControlFlow::Break(()));
            }
            last = moment.revision;
            looked += 1;
            bytes += change.len();
            let change = Change::decode(change)?;
            if range.contains(change.key) {
                matched += 1;
                let event = event(&view, change, moment, prev_kv)?;
                // A deletion is small, but its previous value may not be.
                bytes += event.prev_kv.as_ref().map_or(0, |previous| previous.value.len());
                match found.last_mut() {
                    Some((revision, events)) if *revision == last => events.push(event),
                    _ => found.push((last, vec![event])),
                }
            }
            Ok::<_, BackendError>(ControlFlow::Continue(()))
        };
        let (start, end) = (SubRevision::first(from).encode(), SubRevision::first(to + 1).encode());
        try_scan(&view, Keyspace::History, &start, Some(&end), Direction::Forward, visit)?;
        if found.last().is_none_or(|(revision, _)| *revision < reached) {
            found.push((reached, Vec::new()));
        }
        Ok(found)
    }

    fn compact_revision(&self) -> Revision {
        self.published.compact_revision()
    }
}

fn event(
    view: &impl View,
    change: Change<'_>,
    moment: SubRevision,
    prev_kv: bool,
) -> Result<Event, BackendError> {
    let prev_kv = if prev_kv { previous(view, change.key, moment)? } else { None };
    Ok(Event { kind: change.kind, kv: change.to_kv(moment.revision)?, prev_kv })
}

/// The value that `key` had just before `moment`.
pub(super) fn previous(
    view: &impl View,
    key: &[u8],
    moment: SubRevision,
) -> Result<Option<KeyValue>, BackendError> {
    match change_before(view, key, moment)? {
        Some((before, EventType::Put)) => {
            let record = record_at(view, before)?;
            decode_record(Bytes::copy_from_slice(key), &record).map(Some)
        }
        _ => Ok(None),
    }
}
