//! Watch delivery: streams change events in revision order, and never splits a revision.
//!
//! The [`WatchHub`] keeps a bounded ring buffer of recent revisions. A [`Watcher`] is only a
//! cursor: it reads from the ring, or from [`History`] once it has fallen behind the ring. A slow
//! watcher therefore buffers nothing and blocks nobody. It is woken only by changes in its key
//! range, and skips the revisions in between.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::backend::BackendError;
use crate::error::StoreError;
use crate::store::WatchRequest;
use crate::types::{Event, EventType, KeyRange, Revision};
use crate::watcher_index::{Notifier, Registration, WatcherIndex};

/// A watch batch ends after the revision in which it reaches this many events.
const BATCH_EVENTS: usize = 512;
/// Maximum revisions that a watcher reads from the ring buffer at a time.
const BATCH_REVISIONS: usize = 512;
/// Approximate size limit of the events in the ring buffer, excluding their cached encodings.
const RING_BYTES: usize = 4 * 1024 * 1024;

/// Source of past events, for watchers that have fallen behind the ring buffer.
pub trait History: Send + Sync {
    /// Returns the events of `range` in revisions `from..=to`, oldest first, in whole revisions.
    /// Stops after the revision that reaches `limit` events, or earlier at a scan limit. The last
    /// element is the last revision covered, and may have no events. Never empty if `from <= to`.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if `from` is before the compaction revision.
    fn events(
        &self,
        range: &KeyRange,
        from: Revision,
        to: Revision,
        limit: usize,
        prev_kv: bool,
    ) -> Result<Vec<(Revision, Vec<Event>)>, StoreError>;

    /// The revision up to which history is compacted.
    fn compact_revision(&self) -> Revision;
}

/// All matching events of one or more whole revisions, as returned by a [`Watcher`].
#[derive(Clone, Debug, PartialEq)]
pub struct WatchBatch<E = Event> {
    /// All events up to this revision have been delivered. An empty batch is a progress
    /// notification.
    pub revision: Revision,
    /// The revision up to which history is compacted.
    pub compact_revision: Revision,
    /// In order; `kv.mod_revision` is each event's revision.
    pub events: Vec<E>,
}

/// An event in wire format; see [`Event::encode`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedEvent {
    pub revision: Revision,
    /// Shared by all watchers that read the event from the ring buffer.
    pub bytes: Bytes,
}

/// Distributes the events of applied transactions to watchers.
pub struct WatchHub {
    history: Arc<dyn History>,
    capacity: usize,
    ring: RwLock<Ring>,
    applied: watch::Sender<Revision>,
    interests: Arc<Mutex<WatcherIndex>>,
    watchers: AtomicUsize,
}

/// All events of one revision.
struct Change {
    revision: Revision,
    events: Vec<Event>,
    bytes: usize,
    /// Lazily cached encodings of each event, without and with `prev_kv`.
    encoded: OnceLock<Box<[[OnceLock<Bytes>; 2]]>>,
}

/// The most recent revisions, without gaps. The last one is the applied revision.
#[derive(Default)]
struct Ring {
    changes: VecDeque<Arc<Change>>,
    events: usize,
    bytes: usize,
    /// Incremented when a snapshot older than the published revision replaces the state.
    generation: u64,
    closed: bool,
}

impl WatchHub {
    /// Creates a hub at revision 0 (see [`WatchHub::reset`]) that buffers `capacity_events` events.
    pub fn new(history: Arc<dyn History>, capacity_events: usize) -> Self {
        Self {
            history,
            capacity: capacity_events,
            ring: RwLock::default(),
            applied: watch::Sender::new(0),
            interests: Arc::default(),
            watchers: AtomicUsize::new(0),
        }
    }

    /// Publishes all events of these revisions, in order, waking watchers once. The state must be
    /// readable already.
    ///
    /// # Panics
    /// If a revision is not newer than all before it, has no events, or has another's event.
    pub fn publish(&self, group: Vec<(Revision, Vec<Event>)>) {
        let changes: Vec<_> =
            group.into_iter().map(|(at, events)| Change::new(at, events)).collect();
        let Some(newest) = changes.last().map(|change| change.revision) else { return };
        assert_publishable(*self.applied.borrow(), &changes);
        {
            let mut ring = self.ring.write();
            changes.iter().cloned().for_each(|change| ring.push(change));
            ring.trim(self.capacity);
        }
        let mut interests = self.interests.lock();
        let keys = changes
            .iter()
            .flat_map(|change| change.events.iter().map(|event| (change.revision, &event.kv.key)));
        let concerned = interests.note(newest, keys);
        // Publish the revision after indexing its changes, or a watcher could skip them. Wake
        // watchers last, or they would not see it.
        self.applied.send_replace(newest);
        concerned.wake();
    }

    /// Starts a watch.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the start revision is compacted.
    pub fn watch(self: &Arc<Self>, request: WatchRequest) -> Result<Watcher, StoreError> {
        let generation = self.ring.read().generation;
        let now = *self.applied.borrow();
        let next = if request.start_revision == 0 { now + 1 } else { request.start_revision };
        let compacted = self.history.compact_revision();
        if next < compacted {
            return Err(StoreError::Compacted(compacted));
        }
        let progress = now.min(next - 1);
        self.watchers.fetch_add(1, Relaxed);
        Ok(Watcher { hub: self.clone(), request, generation, next, progress, waiting: None })
    }

    pub fn watchers(&self) -> usize {
        self.watchers.load(Relaxed)
    }

    /// Subscribes to the applied revision. A revision is published only once it is readable.
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    /// Call this after a snapshot at `revision` has replaced the state. Watchers resync from
    /// history, or fail if their revision is compacted.
    pub fn reset(&self, revision: Revision) {
        {
            let mut ring = self.ring.write();
            ring.clear();
            if revision < *self.applied.borrow() {
                ring.generation += 1;
            }
        }
        let mut interests = self.interests.lock();
        interests.forget(revision);
        self.applied.send_replace(revision);
        interests.wake_all();
    }

    /// Terminates all watchers.
    pub fn close(&self) {
        self.ring.write().closed = true;
        self.interests.lock().wake_all();
    }
}

fn assert_publishable(mut previous: Revision, changes: &[Arc<Change>]) {
    for change in changes {
        let revision = change.revision;
        assert!(
            revision > previous,
            "revisions must be published once and in order: {revision} follows {previous}"
        );
        assert!(!change.events.is_empty(), "published revision {revision} must have events");
        for event in &change.events {
            assert_eq!(
                event.kv.mod_revision, revision,
                "an event must be published in its own revision"
            );
        }
        previous = revision;
    }
}

impl Change {
    fn new(revision: Revision, mut events: Vec<Event>) -> Arc<Self> {
        events.shrink_to_fit();
        let bytes = events.iter().map(event_bytes).sum();
        Arc::new(Self { revision, events, bytes, encoded: OnceLock::new() })
    }

    fn event(&self, at: usize, prev_kv: bool) -> Event {
        let event = &self.events[at];
        let prev_kv = event.prev_kv.as_ref().filter(|_| prev_kv).cloned();
        Event { kind: event.kind, kv: event.kv.clone(), prev_kv }
    }

    fn encoded(&self, at: usize, prev_kv: bool) -> EncodedEvent {
        let all = self.encoded.get_or_init(|| vec![Default::default(); self.events.len()].into());
        let bytes = all[at][usize::from(prev_kv)].get_or_init(|| self.events[at].encode(prev_kv));
        EncodedEvent { revision: self.revision, bytes: bytes.clone() }
    }
}

impl Ring {
    fn push(&mut self, change: Arc<Change>) {
        // The ring must have no gaps, or watchers would silently miss events.
        if self.changes.back().is_some_and(|last| last.revision + 1 != change.revision) {
            self.clear();
        }
        self.events += change.events.len();
        self.bytes += change.bytes;
        self.changes.push_back(change);
    }

    fn trim(&mut self, capacity: usize) {
        while self.events > capacity || self.bytes > RING_BYTES {
            assert!(
                !self.changes.is_empty(),
                "an empty watch ring buffer must count nothing, not {} events and {} bytes",
                self.events,
                self.bytes
            );
            let Some(oldest) = self.changes.pop_front() else { return };
            self.events -= oldest.events.len();
            self.bytes -= oldest.bytes;
        }
    }

    fn clear(&mut self) {
        self.changes.clear();
        self.events = 0;
        self.bytes = 0;
    }

    /// Up to [`BATCH_REVISIONS`] revisions starting at `from`, or `None` if the ring starts later.
    fn from(&self, from: Revision) -> Option<Vec<Arc<Change>>> {
        let first = self.changes.front()?.revision;
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
        if let Some(change) = self.changes.get(skip) {
            assert_eq!(change.revision, from, "the watch ring buffer must have no gaps");
        }
        Some(self.changes.iter().skip(skip).take(BATCH_REVISIONS).cloned().collect())
    }
}

impl WatchRequest {
    fn wants(&self, event: &Event) -> bool {
        let left_out = match event.kind {
            EventType::Put => self.no_put,
            EventType::Delete => self.no_delete,
        };
        !left_out && self.range.contains(&event.kv.key)
    }
}

fn event_bytes(event: &Event) -> usize {
    let previous = event.prev_kv.as_ref().map_or(0, |kv| kv.value.len());
    event.kv.key.len() + event.kv.value.len() + previous + size_of::<Event>()
}

/// A cursor in the stream of changes.
pub struct Watcher {
    hub: Arc<WatchHub>,
    request: WatchRequest,
    generation: u64,
    /// First revision not seen yet.
    next: Revision,
    progress: Revision,
    /// The entry in the watcher index, created when a reader first waits.
    waiting: Option<Registration>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.hub.watchers.fetch_sub(1, Relaxed);
    }
}

impl Watcher {
    /// Waits for the next batch of matching events. An occasional empty batch reports progress.
    /// Cancel-safe.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if the watcher fell behind a compaction, so the caller must
    /// relist; [`StoreError::Unavailable`] if the store is shutting down.
    pub async fn next(&mut self) -> Result<WatchBatch, StoreError> {
        // Yield periodically, so that a busy watcher cannot starve its thread.
        tokio::task::consume_budget().await;
        let notifier = match &self.waiting {
            Some(waiting) => Arc::clone(waiting.notifier()),
            None => {
                let notifier = Arc::default();
                self.notify_on(&notifier, 0);
                notifier
            }
        };
        loop {
            notifier.take();
            if let Some(batch) = self.try_next()? {
                return Ok(batch);
            }
            notifier.notified().await;
        }
    }

    /// Wakes `notifier` with `number` when there may be new events. For a reader that polls many
    /// watchers with [`Watcher::try_next`] and waits for all at once. Events that are already
    /// available do not notify.
    pub fn notify_on(&mut self, notifier: &Arc<Notifier>, number: u64) {
        // Drop the old registration first: dropping it later would also remove an identical new
        // one.
        self.waiting = None;
        self.waiting =
            Some(Registration::at(&self.hub.interests, &self.request.range, notifier, number));
    }

    /// Non-blocking version of [`Watcher::next`].
    ///
    /// # Errors
    /// As [`Watcher::next`].
    pub fn try_next(&mut self) -> Result<Option<WatchBatch>, StoreError> {
        self.take(Change::event)
    }

    /// Like [`Watcher::try_next`], but returns encoded events. All watchers share one encoding of
    /// each.
    ///
    /// # Errors
    /// As [`Watcher::next`].
    pub fn try_next_encoded(&mut self) -> Result<Option<WatchBatch<EncodedEvent>>, StoreError> {
        self.take(Change::encoded)
    }

    /// Returns the next batch, with each event converted by `hand_out`.
    fn take<E>(
        &mut self,
        hand_out: impl Fn(&Change, usize, bool) -> E,
    ) -> Result<Option<WatchBatch<E>>, StoreError> {
        let unseen = self.next;
        let (recent, now) = {
            let ring = self.hub.ring.read();
            if ring.closed {
                return Err(closed());
            }
            if ring.generation != self.generation {
                return Err(StoreError::Compacted(self.hub.history.compact_revision()));
            }
            let now = *self.hub.applied.borrow();
            if self.next > now {
                self.progress = self.progress.max(now);
                return Ok(None);
            }
            let change = match &self.waiting {
                Some(waiting) => waiting.first_change(self.next).filter(|first| *first <= now),
                None => Some(self.next),
            };
            self.next = change.unwrap_or(now + 1);
            (change.and_then(|change| ring.from(change)), now)
        };
        let (revision, events) = match recent {
            _ if self.next > now => (now, Vec::new()),
            Some(changes) if !changes.is_empty() => self.select(&changes, hand_out),
            _ => self.select(&self.recall(now)?, hand_out),
        };
        assert!(
            revision >= unseen,
            "a watcher must advance: its batch ends at revision {revision}, before {unseen}"
        );
        self.next = revision + 1;
        self.progress = revision;
        let compact_revision = self.hub.history.compact_revision();
        Ok(Some(WatchBatch { revision, compact_revision, events }))
    }

    /// The revision up to which all events have been delivered. Answer a progress request with it
    /// once [`Watcher::try_next`] returns `None`.
    #[must_use]
    pub fn progress(&self) -> Revision {
        self.progress
    }

    /// Returns the last revision examined and the matching events in `changes`.
    fn select<E>(
        &self,
        changes: &[Arc<Change>],
        hand_out: impl Fn(&Change, usize, bool) -> E,
    ) -> (Revision, Vec<E>) {
        let mut reached = self.next;
        let mut events = Vec::new();
        for change in changes {
            reached = change.revision;
            let wanted =
                (0..change.events.len()).filter(|at| self.request.wants(&change.events[*at]));
            events.extend(wanted.map(|at| hand_out(change, at, self.request.prev_kv)));
            if events.len() >= BATCH_EVENTS {
                break;
            }
        }
        (reached, events)
    }

    /// Reads the range's next changes from history.
    fn recall(&self, now: Revision) -> Result<Vec<Arc<Change>>, StoreError> {
        let WatchRequest { range, prev_kv, .. } = &self.request;
        let chunks = self.hub.history.events(range, self.next, now, BATCH_EVENTS, *prev_kv)?;
        if chunks.is_empty() {
            return Err(BackendError::new("watch history is missing an applied revision").into());
        }
        Ok(chunks.into_iter().map(|(revision, events)| Change::new(revision, events)).collect())
    }
}

fn closed() -> StoreError {
    StoreError::Unavailable { reason: "this master is shutting down".into(), leader: None }
}

#[cfg(test)]
#[path = "watch_test.rs"]
mod tests;
