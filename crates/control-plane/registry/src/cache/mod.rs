//! Watch cache: an in-memory copy of every object that this master has applied, with a ring buffer
//! of recent changes per kind.

mod history;
pub(crate) mod indexer;
pub(crate) mod listing;
pub(crate) mod pending_writes;
pub(crate) mod position;
mod prefetch;
pub(crate) mod reflector;
pub(crate) mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use quorate_objects::{Kind, kinds};
use tokio::sync::watch;

pub(crate) use self::history::Change;
use self::history::History;
use self::indexer::View;
use crate::error::RegistryError;
use crate::object::{Object, ObjectKey};

/// A change that happened before the initial list.
pub(crate) struct HistoricChange {
    pub kind: &'static Kind,
    pub revision: u64,
    pub old: Option<Arc<Object>>,
    pub new: Option<Arc<Object>>,
}

struct State {
    view: View,
    history: History,
    synced: bool,
}

/// Watch cache of all objects. It can lag slightly behind this master's store.
///
/// Reads hold a lock while they run and never wait for the network.
pub struct Cache {
    state: RwLock<State>,
    revision: watch::Sender<u64>,
    /// Number of tasks waiting for a revision. Revisions that change no object are published only
    /// while this is nonzero.
    waiting: watch::Sender<usize>,
}

/// Counts one task as waiting for a revision, until dropped.
struct WaiterGuard<'c>(&'c watch::Sender<usize>);

impl<'c> WaiterGuard<'c> {
    fn count(waiting: &'c watch::Sender<usize>) -> Self {
        waiting.send_if_modified(|waiting| {
            *waiting += 1;
            *waiting == 1
        });
        Self(waiting)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.send_if_modified(|waiting| {
            *waiting -= 1;
            false
        });
    }
}

impl Cache {
    pub(crate) fn new(capacity: usize) -> Self {
        let (revision, waiting) = (watch::Sender::new(0), watch::Sender::new(0));
        let state = State { view: View::default(), history: History::new(capacity), synced: false };
        Self { state: RwLock::new(state), revision, waiting }
    }

    /// Maximum number of changes retained per kind.
    pub(crate) fn capacity(&self) -> usize {
        self.state.read().history.capacity
    }

    /// Looks up an object. `namespace` is ignored for cluster-scoped kinds.
    #[must_use]
    pub fn get(&self, kind: &'static Kind, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.state.read().view.get(kind, namespace, name).cloned()
    }

    /// The revision of the last relist, or 0.
    pub(crate) fn last_relist(&self) -> u64 {
        self.state.read().history.relisted.map_or(0, |(_, revision)| revision)
    }

    /// All objects of a kind, optionally in one namespace, sorted by namespace and name.
    #[must_use]
    pub fn list(&self, kind: &'static Kind, namespace: Option<&str>) -> Vec<Arc<Object>> {
        self.state.read().view.iter(kind, namespace).cloned().collect()
    }

    /// See [`View::by_owner`].
    #[must_use]
    pub fn by_owner(&self, namespace: &str, uid: &str) -> Vec<Arc<Object>> {
        self.state.read().view.by_owner(namespace, uid).cloned().collect()
    }

    /// The pods bound to a node.
    #[must_use]
    pub fn pods_on(&self, node: &str) -> Vec<Arc<Object>> {
        self.state.read().view.pods_on(node).cloned().collect()
    }

    /// The pods of a namespace that no controller owns.
    #[must_use]
    pub fn orphan_pods(&self, namespace: &str) -> Vec<Arc<Object>> {
        self.state.read().view.orphan_pods(namespace).cloned().collect()
    }

    /// The names of the unreachable nodes ([`quorate_objects::node::is_down`]).
    #[must_use]
    pub fn lost_nodes(&self) -> BTreeSet<String> {
        self.state.read().view.lost_nodes.clone()
    }

    /// Runs `reader` on a consistent view. Keep it short, because it blocks cache updates.
    pub fn read<T>(&self, reader: impl FnOnce(&View) -> T) -> T {
        reader(&self.state.read().view)
    }

    /// The store revision that the cache reflects.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.state.read().view.revision
    }

    /// Whether the initial list has been loaded.
    #[must_use]
    pub fn synced(&self) -> bool {
        self.state.read().synced
    }

    /// Subscribes to the number of tasks waiting for a revision.
    pub(crate) fn waiting(&self) -> watch::Receiver<usize> {
        self.waiting.subscribe()
    }

    /// Subscribes to the cache's revision.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// Waits until the cache has reached `revision`.
    ///
    /// # Errors
    /// [`RegistryError::Timeout`] if it has not within `timeout`.
    pub async fn wait(&self, revision: u64, timeout: Duration) -> Result<(), RegistryError> {
        let mut receiver = self.revision.subscribe();
        let reached = |seen: &u64| *seen >= revision.max(1);
        if reached(&receiver.borrow()) {
            return Ok(());
        }
        let _waits = WaiterGuard::count(&self.waiting);
        let wait = receiver.wait_for(reached);
        match tokio::time::timeout(timeout, wait).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(RegistryError::unavailable("the master is shutting down")),
            Err(_) => Err(RegistryError::Timeout(format!(
                "this master's cache has not reached revision {revision} (it is at {})",
                self.revision()
            ))),
        }
    }

    /// Loads the initial list at `revision`, and the history of all changes after `floor`.
    pub(crate) fn begin(
        &self,
        revision: u64,
        list: BTreeMap<ObjectKey, Arc<Object>>,
        floor: u64,
        history: Vec<HistoricChange>,
    ) {
        let mut state = self.state.write();
        assert!(
            !state.synced,
            "the initial list must be loaded only once: got revision {revision}, cache at {}",
            state.view.revision
        );
        for kind in kinds() {
            state.history.rings.entry(kind).or_default().floor = floor;
        }
        for (key, object) in list {
            state.view.replace(&key, Some(object));
        }
        let mut earliest = floor + 1;
        for HistoricChange { kind, revision: at, old, new } in history {
            assert!(
                (earliest..=revision).contains(&at),
                "loaded history must be in order: {at} is not in {earliest}..={revision}"
            );
            earliest = at;
            state.history.record(kind, at, old, new);
        }
        state.synced = true;
        state.view.revision = revision;
        drop(state);
        self.revision.send_replace(revision);
    }

    /// Applies changes and advances to `revision`. `changes` must consist of complete revisions.
    pub(crate) fn apply(
        &self,
        revision: u64,
        changes: impl IntoIterator<Item = (ObjectKey, u64, Option<Arc<Object>>)>,
    ) {
        let mut state = self.state.write();
        let mut earliest = state.view.revision + 1;
        for (key, at, new) in changes {
            assert!(
                (earliest..=revision).contains(&at),
                "changes must be applied once and in order: {at} is not in {earliest}..={revision}"
            );
            earliest = at;
            state.apply_one(&key, at, new);
            if *key.kind == kinds::CUSTOM_RESOURCE_DEFINITION {
                state.view.refresh_custom_resources(&key.name);
            }
        }
        state.view.revision = state.view.revision.max(revision);
        let revision = state.view.revision;
        drop(state);
        self.revision.send_replace(revision);
    }

    /// Replaces the contents with a relist at `revision`, and records the differences as changes of
    /// that revision. An object that was recreated under the same name yields a deletion and a creation.
    pub(crate) fn reset(&self, revision: u64, list: BTreeMap<ObjectKey, Arc<Object>>) {
        let mut state = self.state.write();
        let before = state.history.relisted.map_or(state.view.revision, |(before, _)| before);
        state.history.relisted = Some((before, revision));
        let gone: Vec<_> =
            state.view.keys().into_iter().filter(|key| !list.contains_key(key)).collect();
        for key in gone {
            state.apply_one(&key, revision, None);
        }
        for (key, object) in list {
            match state.view.get(key.kind, &key.namespace, &key.name) {
                Some(old) if *old == object => continue,
                Some(old) if old.uid() != object.uid() => {
                    state.apply_one(&key, revision, None);
                }
                _ => {}
            }
            state.apply_one(&key, revision, Some(object));
        }
        state.view.revision = revision;
        drop(state);
        self.revision.send_replace(revision);
    }

    /// The matching objects, with the revision and sequence number from which a watch continues
    /// without a gap.
    pub(crate) fn list_and_cursor(
        &self,
        kind: Option<&'static Kind>,
        namespace: Option<&str>,
    ) -> (Vec<Arc<Object>>, u64, u64) {
        let state = self.state.read();
        let wanted = kinds().into_iter().filter(|k| kind.is_none_or(|kind| kind == *k));
        let list = wanted.flat_map(|k| state.view.iter(k, namespace)).cloned().collect();
        (list, state.view.revision, state.history.seq)
    }

    /// Whether there are changes after sequence number `seq`.
    pub(crate) fn list_is_behind(&self, seq: u64) -> bool {
        self.state.read().history.seq > seq
    }

    /// Up to `limit` changes after the cursor, in order. Also returns the next cursor's sequence
    /// number, and the last revision that is completely covered.
    pub(crate) fn changes(
        &self,
        kind: Option<&'static Kind>,
        cursor: Cursor,
        limit: usize,
    ) -> Result<(Vec<Change>, u64, u64), RegistryError> {
        let state = self.state.read();
        if let Cursor::After(revision) = cursor {
            state.history.check_known(revision)?;
        }
        if let Cursor::Seq(seq, _) = cursor {
            let latest = state.history.seq;
            assert!(seq <= latest, "cursor {seq} must not be past the latest change, {latest}");
        }
        let mut found = Vec::new();
        for (ring_kind, ring) in &state.history.rings {
            if kind.is_some_and(|kind| kind != *ring_kind) {
                continue;
            }
            let behind = match cursor {
                Cursor::After(revision) => revision < ring.floor,
                Cursor::Seq(seq, _) => seq < ring.floor_seq,
            };
            if behind {
                let requested = match cursor {
                    Cursor::After(revision) | Cursor::Seq(_, revision) => revision,
                };
                return Err(RegistryError::Gone { requested, oldest: ring.floor });
            }
            let start = ring.changes.partition_point(|change| match cursor {
                Cursor::After(revision) => change.revision <= revision,
                Cursor::Seq(seq, _) => change.seq <= seq,
            });
            found.extend(ring.changes.range(start..).take(limit).cloned());
        }
        found.sort_unstable_by_key(|change| change.seq);
        if found.len() > limit {
            found.truncate(limit);
        }
        let (seq, revision) = match found.last() {
            // A full batch may end partway through its last revision.
            Some(last) if found.len() == limit => (last.seq, last.revision.saturating_sub(1)),
            _ => (state.history.seq, state.view.revision),
        };
        Ok((found, seq, revision))
    }
}

/// A watcher's position in the change history.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cursor {
    /// Starts after this revision.
    After(u64),
    /// The sequence number of the last change read, and the last revision read completely.
    Seq(u64, u64),
}

impl State {
    fn apply_one(&mut self, key: &ObjectKey, revision: u64, new: Option<Arc<Object>>) {
        let old = self.view.replace(key, new.clone());
        if old.is_some() || new.is_some() {
            self.history.record(key.kind, revision, old, new);
        }
    }
}

#[cfg(test)]
#[path = "cache_test.rs"]
mod tests;
