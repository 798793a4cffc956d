//! Object watches: event streams served from the cache's change history, filtered by selectors.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_objects::{FieldSelector, Kind, Selector};
use tokio::sync::watch;

use super::listing::ListRange;
use crate::cache::position::WatchPosition;
use crate::cache::{Cache, Change, Cursor};
use crate::error::RegistryError;
use crate::leader_monitor::LeaderLossSignal;
use crate::object::Object;

/// Changes that a watcher reads from the ring buffer at a time.
const MAX_CHANGES_PER_READ: usize = 256;
/// An idle watch gets a bookmark after this many revisions, so that it can resume on a newly
/// started master, which has only recent history.
const BOOKMARK_REVISIONS: u64 = 1000;

/// The type of a watch event, relative to the watch's selectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// The object was created, or started to match the selectors.
    Added,
    Modified,
    /// The object was deleted, or stopped matching the selectors. The event carries its previous
    /// state.
    Deleted,
    /// No matching object changed up to the event's revision.
    Bookmark,
}

/// A watch event.
#[derive(Clone, Debug)]
pub struct ObjectEvent {
    pub kind: EventKind,
    /// `None` only for bookmarks.
    pub object: Option<Arc<Object>>,
    /// The object before the change, for [`EventKind::Modified`].
    pub previous: Option<Arc<Object>>,
    /// The revision of the change, from which a watch can resume.
    pub revision: u64,
}

#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// `None` watches all kinds.
    pub kind: Option<&'static Kind>,
    /// `None` watches all namespaces.
    pub namespace: Option<String>,
    pub labels: Selector,
    pub fields: FieldSelector,
    /// The watch starts after this revision. With 0, it starts with an Added event for each
    /// existing object, followed by a Bookmark.
    pub from_revision: u64,
}

/// A watch that pulls events from the cache's ring buffer, so it costs nothing while it is not
/// polled. If it falls behind the buffer, it gets [`RegistryError::Gone`] and must relist.
pub struct ObjectWatcher {
    cache: Arc<Cache>,
    changed: watch::Receiver<u64>,
    options: WatchOptions,
    cursor: Cursor,
    pending: VecDeque<ObjectEvent>,
    position: WatchPosition,
    bookmark_interval: Duration,
    /// A bookmark is due when the watch has reached this revision without an event.
    bookmark_revision: u64,
    follows_relists: bool,
    leader_loss: LeaderLossSignal,
    /// The watch ends once its pending events are delivered.
    has_lost_leader: bool,
}

impl ObjectWatcher {
    pub(crate) fn start(
        cache: Arc<Cache>,
        options: WatchOptions,
        bookmark_interval: Duration,
        leader_loss: LeaderLossSignal,
    ) -> Result<Self, RegistryError> {
        let changed = cache.subscribe();
        let cursor = Cursor::After(options.from_revision);
        let position = WatchPosition::after(options.from_revision);
        let mut watcher = Self {
            bookmark_revision: options.from_revision.saturating_add(BOOKMARK_REVISIONS),
            cache,
            changed,
            options,
            cursor,
            position,
            pending: VecDeque::new(),
            bookmark_interval,
            follows_relists: false,
            leader_loss,
            has_lost_leader: false,
        };
        if watcher.options.from_revision == 0 {
            watcher.begin_with_list();
        } else {
            // Fail immediately if the revision is too old.
            watcher.cache.changes(watcher.options.kind, cursor, 1)?;
        }
        Ok(watcher)
    }

    /// Makes the watch deliver the differences that a relist of the cache has found, instead of ending
    /// with `Gone`. That suits a consumer that needs only the latest state. An API client needs every
    /// change, in the order of the objects' revisions.
    pub(crate) fn following_relists(self) -> Self {
        Self { follows_relists: true, ..self }
    }

    /// Keeps the watch open while this master has no leader, for a consumer that has nowhere else to
    /// go or chooses its master by itself.
    #[must_use]
    pub fn outliving_leader(self) -> Self {
        Self { leader_loss: LeaderLossSignal::default(), ..self }
    }

    fn begin_with_list(&mut self) {
        let options = &self.options;
        let (list, revision, seq) =
            self.cache.list_and_cursor(options.kind, options.namespace.as_deref());
        self.cursor = Cursor::Seq(seq, revision);
        self.queue_list(list, revision);
    }

    fn queue_list(&mut self, list: Vec<Arc<Object>>, revision: u64) {
        self.position = WatchPosition { listing: true, revision, delivered: 0 };
        for object in list {
            if !self.matches(&object) {
                continue;
            }
            let revision = object.revision;
            self.pending.push_back(ObjectEvent {
                kind: EventKind::Added,
                object: Some(object),
                previous: None,
                revision,
            });
        }
        self.pending.push_back(bookmark(revision));
    }

    /// The position after the last event that [`Self::next`] returned.
    #[must_use]
    pub fn position(&self) -> WatchPosition {
        self.position
    }

    /// Skips what another master has delivered. This watch must be new and start from the position's
    /// revision, and the cache must be at least as new as that master's was.
    ///
    /// # Errors
    /// [`RegistryError::Gone`] if the cache no longer has those events.
    pub fn seek(mut self, position: WatchPosition) -> Result<Self, RegistryError> {
        let WatchPosition { listing, revision, delivered } = position;
        if listing && let Some(kind) = self.options.kind {
            let namespace = self.options.namespace.as_deref();
            let range = ListRange::all(kind, namespace, Some(revision));
            let list = self.cache.objects_at(range, usize::MAX)?.objects;
            self.queue_list(list, revision);
        }
        // Reads until the next revision is complete.
        while !listing
            && delivered > 0
            && self.progress() <= revision
            && self.cache.revision() > revision
        {
            self.fill()?;
        }
        for _ in 0..delivered {
            let Some(event) = self.pending.pop_front() else { break };
            self.advance(&event);
        }
        if self.position != position {
            // One of the two caches has relisted, which merges revisions.
            return Err(RegistryError::Gone { requested: revision, oldest: self.cache.revision() });
        }
        // Send a bookmark early, so that a watch that moves between masters more often than it gets
        // bookmarks still advances.
        self.bookmark_revision = revision.saturating_add(1);
        Ok(self)
    }

    fn advance(&mut self, event: &ObjectEvent) {
        match event.kind {
            EventKind::Bookmark => self.position = WatchPosition::after(event.revision),
            _ => self.position.advance(event.revision),
        }
        self.bookmark_revision = self.position.revision.saturating_add(BOOKMARK_REVISIONS);
    }

    /// The next event. Cancel-safe.
    ///
    /// # Errors
    /// [`RegistryError::Gone`] if the watcher has fallen behind the history;
    /// [`RegistryError::Unavailable`] if the master is shutting down or has lost the leader.
    pub async fn next(&mut self) -> Result<ObjectEvent, RegistryError> {
        // One deadline for the whole call, so that unrelated changes do not postpone the bookmark.
        let deadline = tokio::time::Instant::now() + self.bookmark_interval;
        loop {
            if let Some(event) = self.pending.pop_front() {
                self.advance(&event);
                return Ok(event);
            }
            if self.has_lost_leader {
                return Err(unavailable("this master cannot reach a leader; watch on another one"));
            }
            self.changed.borrow_and_update();
            self.fill()?;
            if !self.pending.is_empty() {
                continue;
            }
            if let Cursor::Seq(seq, _) = self.cursor
                && self.cache.list_is_behind(seq)
            {
                continue;
            }
            if self.progress() >= self.bookmark_revision {
                self.pending.push_back(bookmark(self.progress()));
                continue;
            }
            tokio::select! {
                biased;
                changed = self.changed.changed() => {
                    changed.map_err(|_| unavailable("the master is shutting down"))?;
                    continue;
                }
                // The last bookmark tells the client where to resume, and that this master responds.
                () = self.leader_loss.lost() => self.has_lost_leader = true,
                () = tokio::time::sleep_until(deadline) => {}
            }
            self.pending.push_back(bookmark(self.progress()));
        }
    }

    /// The revision up to which all matching changes have been read from the history.
    #[must_use]
    pub fn progress(&self) -> u64 {
        match self.cursor {
            Cursor::After(revision) | Cursor::Seq(_, revision) => revision,
        }
    }

    fn fill(&mut self) -> Result<(), RegistryError> {
        if let Cursor::After(revision) = self.cursor
            && self.cache.revision() < revision
        {
            // This master has not applied that revision yet.
            return Ok(());
        }
        let (changes, seq, revision) =
            self.cache.changes(self.options.kind, self.cursor, MAX_CHANGES_PER_READ)?;
        if !self.follows_relists && self.progress() < self.cache.last_relist() {
            let (requested, oldest) = (self.progress(), self.cache.last_relist());
            return Err(RegistryError::Gone { requested, oldest });
        }
        let events: Vec<_> = changes.iter().filter_map(|change| self.event(change)).collect();
        self.pending.extend(events);
        let revision = revision.max(self.progress());
        self.cursor = Cursor::Seq(seq, revision);
        Ok(())
    }

    fn matches(&self, object: &Object) -> bool {
        let options = &self.options;
        let namespace = options.namespace.as_deref().filter(|ns| !ns.is_empty());
        let here = namespace.is_none_or(|ns| !object.kind.namespaced || ns == object.namespace());
        here && options.labels.matches(object.labels()) && object.matches_fields(&options.fields)
    }

    /// Converts a change to a watch event according to the selectors.
    fn event(&self, change: &Change) -> Option<ObjectEvent> {
        let old = change.old.as_ref().filter(|object| self.matches(object));
        let new = change.new.as_ref().filter(|object| self.matches(object));
        // `old` and `new` are the same object: a recreation is always two changes, in a transaction
        // and in a relist.
        let (kind, object) = match (old, new) {
            (None, None) => return None,
            (None, Some(new)) => (EventKind::Added, Arc::clone(new)),
            (Some(_), Some(new)) => (EventKind::Modified, Arc::clone(new)),
            (Some(old), None) => (EventKind::Deleted, Arc::new(old.at_revision(change.revision))),
        };
        let previous = new.and(old).cloned();
        Some(ObjectEvent { kind, object: Some(object), previous, revision: change.revision })
    }
}

fn unavailable(reason: &str) -> RegistryError {
    RegistryError::Unavailable { reason: reason.into(), leader: None }
}

fn bookmark(revision: u64) -> ObjectEvent {
    ObjectEvent { kind: EventKind::Bookmark, object: None, previous: None, revision }
}
