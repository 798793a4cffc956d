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

/// A watcher's batch ends with the revision that brings it to this many events.
const BATCH_EVENTS: usize = 512;
/// A watcher looks at this many revisions of the ring at a time.
const BATCH_REVISIONS: usize = 512;
/// The ring holds at most about this many bytes of events, and beside them their encodings that
/// watchers have asked for.
const RING_BYTES: usize = 4 * 1024 * 1024;

/// The past, for watchers that the ring has left behind.
pub trait History: Send + Sync {
    /// Events of `range` in the revisions `from..=to`, oldest first, revisions whole. Stops
    /// after the revision that brings the number of events to `limit`, or earlier when it has
    /// looked at enough. The last element tells how far it came: its revision is covered, and
    /// it may be without events. Never empty when `from <= to`.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] when `from` lies before the compaction revision.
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

/// What a [`Watcher`] hands out: all matching events of one or more whole revisions.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchBatch<E = Event> {
    /// Everything up to this revision has been seen; a batch without events reports progress.
    pub revision: Revision,
    /// The revision up to which history is compacted.
    pub compact_revision: Revision,
    /// The events, in order; `kv.mod_revision` tells which revision each belongs to.
    pub events: Vec<E>,
}

/// An event as it is sent; see [`Event::encode`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedEvent {
    /// The revision that it belongs to.
    pub revision: Revision,
    /// Shared by all watchers that keep up.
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
    /// Of each event, without and with the record before it; made by the first who wants it.
    encoded: OnceLock<Box<[[OnceLock<Bytes>; 2]]>>,
}

/// The newest revisions without gaps: the last one is the applied revision.
#[derive(Default)]
struct Ring {
    changes: VecDeque<Arc<Change>>,
    events: usize,
    bytes: usize,
    /// Counts the times that the state went back (a snapshot older than what was published).
    generation: u64,
    closed: bool,
}

impl WatchHub {
    /// A hub at revision 0 with room for `capacity_events` events (see [`WatchHub::reset`]).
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
    pub fn publish(&self, group: Vec<(Revision, Vec<Event>)>) {
        let changes: Vec<_> =
            group.into_iter().map(|(at, events)| Change::new(at, events)).collect();
        let Some(newest) = changes.last().map(|change| change.revision) else { return };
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
        // After it is noted what has changed, or who looks now would pass it over; and before anybody is
        // woken, who would not see it.
        self.applied.send_replace(newest);
        concerned.wake();
    }

    /// Starts to watch.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] when the history from the start revision is gone.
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

    /// How many watchers there are.
    pub fn watchers(&self) -> usize {
        self.watchers.load(Relaxed)
    }

    /// The newest applied revision; sent after the state is readable.
    pub fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    /// The state was replaced (snapshot) and is now at `revision`: watchers resync from history
    /// or learn that their revision is gone.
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

    /// Ends all watchers.
    pub fn close(&self) {
        self.ring.write().closed = true;
        self.interests.lock().wake_all();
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
        // A gap would be served as if nothing had happened in it.
        if self.changes.back().is_some_and(|last| last.revision + 1 != change.revision) {
            self.clear();
        }
        self.events += change.events.len();
        self.bytes += change.bytes;
        self.changes.push_back(change);
    }

    fn trim(&mut self, capacity: usize) {
        while self.events > capacity || self.bytes > RING_BYTES {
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

    /// Up to [`BATCH_REVISIONS`] changes from `from` on; `None` when the ring starts later.
    fn from(&self, from: Revision) -> Option<Vec<Arc<Change>>> {
        let first = self.changes.front()?.revision;
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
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

/// A reader's place in the stream of changes.
pub struct Watcher {
    hub: Arc<WatchHub>,
    request: WatchRequest,
    generation: u64,
    /// First revision not seen yet.
    next: Revision,
    progress: Revision,
    /// Where its reader waits, as soon as there is one.
    waiting: Option<Registration>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.hub.watchers.fetch_sub(1, Relaxed);
    }
}

impl Watcher {
    /// Waits for the next batch: matching events, or now and then the news that there are none up to a
    /// newer revision. Safe to cancel.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] when this watcher was so slow that history is gone (list and
    /// watch again); [`StoreError::Unavailable`] when the store closes.
    pub async fn next(&mut self) -> Result<WatchBatch, StoreError> {
        // A watcher that always finds something must not starve its thread.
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
        // First, or the end of the old entry would be that of the new one, if they are the same.
        self.waiting = None;
        self.waiting =
            Some(Registration::at(&self.hub.interests, &self.request.range, notifier, number));
    }

    /// What [`Watcher::next`] would return at once, if anything.
    ///
    /// # Errors
    /// As [`Watcher::next`].
    pub fn try_next(&mut self) -> Result<Option<WatchBatch>, StoreError> {
        self.take(Change::event)
    }

    /// The same for who sends the events on: each is encoded once, however many watch it.
    ///
    /// # Errors
    /// As [`Watcher::next`].
    pub fn try_next_encoded(&mut self) -> Result<Option<WatchBatch<EncodedEvent>>, StoreError> {
        self.take(Change::encoded)
    }

    /// The next batch, with what `hand_out` makes of each of its events.
    fn take<E>(
        &mut self,
        hand_out: impl Fn(&Change, usize, bool) -> E,
    ) -> Result<Option<WatchBatch<E>>, StoreError> {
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
        self.next = revision + 1;
        self.progress = revision;
        let compact_revision = self.hub.history.compact_revision();
        Ok(Some(WatchBatch { revision, compact_revision, events }))
    }

    /// Everything up to this revision has been handed out, so it may be reported as progress. A
    /// request for progress is answered with it once [`Watcher::try_next`] has nothing more.
    #[must_use]
    pub fn progress(&self) -> Revision {
        self.progress
    }

    /// The matching events of these changes, and the last revision looked at.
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

    /// The next changes of the range, from history.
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
