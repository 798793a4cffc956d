//! The Services and EndpointSlices that all nodes receive, each encoded once, and the log of their
//! recent changes. A session keeps only its position in that log.
//!
//! All masters apply the same changes in the same order, so a new leader finds an agent's
//! [`Cursor`] in its own log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::cursor::Cursor;
use quorate_proto::v1;
use quorate_registry::{Object, ObjectKey};
use quorate_serve::messages;

use crate::projection;

/// A node that is more changes behind than this gets full assignments.
const MAX_CHANGES: usize = 8192;

/// The Services and EndpointSlices that an agent has.
pub(crate) enum Known {
    /// Those after this many changes of this master's log.
    Position(usize),
    /// Those that this encoded [`Cursor`] names.
    Cursor(Bytes),
    /// None, as before full assignments.
    Nothing,
}

/// What brings an agent up to date.
#[derive(Default)]
pub(crate) struct Update {
    pub set: Vec<Arc<v1::Object>>,
    pub removed: Vec<v1::ObjectKey>,
}

struct Change {
    key: ObjectKey,
    before: Cursor,
    /// `None` if the change created the object.
    old_uid: Option<String>,
}

#[derive(Default)]
pub(crate) struct ServiceLog {
    objects: BTreeMap<ObjectKey, Arc<v1::Object>>,
    /// Of `objects`.
    cursor: Cursor,
    /// Oldest first.
    changes: VecDeque<Change>,
    /// The number of changes that have left `changes`.
    trimmed: usize,
    /// The revision of the last [`Self::load`], which includes all events up to it.
    loaded: u64,
}

impl ServiceLog {
    /// Applies a watch event.
    pub fn note(&mut self, object: &Object, gone: bool, revision: u64) {
        if revision > self.loaded {
            self.put(object.key(), (!gone).then_some(object));
        }
    }

    /// Moves ahead of the watch, to the objects at `revision`. Cheap if nothing has changed and
    /// they are in the order of their keys.
    pub fn load(&mut self, mut all: Vec<&Arc<Object>>, revision: u64) {
        self.loaded = revision;
        let is_same = |kept: &v1::Object, object: &Object| {
            kept.revision == object.revision && kept.uid == object.uid()
        };
        if all.len() == self.objects.len()
            && self.objects.values().zip(&all).all(|(kept, object)| is_same(kept, object))
        {
            return;
        }
        // In the watch's order, as far as possible, so that the log has the same cursors.
        all.sort_by_key(|object| object.revision);
        let mut gone: BTreeSet<ObjectKey> = self.objects.keys().cloned().collect();
        for object in all {
            let key = object.key();
            gone.remove(&key);
            if self.objects.get(&key).is_none_or(|kept| !is_same(kept, object)) {
                self.put(key, Some(object.as_ref()));
            }
        }
        for key in gone {
            self.put(key, None);
        }
    }

    /// The revision of the last [`Self::load`].
    pub fn loaded(&self) -> u64 {
        self.loaded
    }

    fn put(&mut self, key: ObjectKey, object: Option<&Object>) {
        if self.changes.len() == MAX_CHANGES {
            self.changes.pop_front();
            self.trimmed += 1;
        }
        let old = self.objects.remove(&key);
        let old_uid = old.as_ref().map(|old| old.uid.clone());
        self.changes.push_back(Change { key: key.clone(), before: self.cursor, old_uid });
        if let Some(old) = old {
            self.cursor.remove(&old.json);
        }
        if let Some(new) = object.map(projection::object) {
            self.cursor.insert(&new.json);
            self.objects.insert(key, Arc::new(new));
        }
    }

    /// Moves `known` to the end of the log. `None` if the log does not contain that state.
    pub fn advance(&self, known: &mut Known) -> Option<Update> {
        let update = match &*known {
            Known::Position(position) => self.since(position.checked_sub(self.trimmed)?),
            Known::Cursor(cursor) => self.since(self.find(Cursor::decode(cursor)?)?),
            Known::Nothing => {
                Update { set: self.objects.values().cloned().collect(), removed: Vec::new() }
            }
        };
        *known = Known::Position(self.trimmed + self.changes.len());
        Some(update)
    }

    /// The index of the first change after `cursor`.
    fn find(&self, cursor: Cursor) -> Option<usize> {
        if cursor == self.cursor {
            return Some(self.changes.len());
        }
        self.changes.iter().rposition(|change| change.before == cursor)
    }

    fn since(&self, index: usize) -> Update {
        let mut seen = BTreeSet::new();
        let mut update = Update::default();
        for Change { key, old_uid, .. } in self.changes.range(index..) {
            // An object's first change tells what the agent has.
            if !seen.insert(key) {
                continue;
            }
            match (self.objects.get(key), old_uid) {
                (None, None) => {}
                (Some(object), _) => update.set.push(Arc::clone(object)),
                (None, Some(uid)) => update.removed.push(v1::ObjectKey {
                    kind: Some(messages::kind_ref(key.kind)),
                    namespace: key.namespace.clone(),
                    name: key.name.clone(),
                    uid: uid.clone(),
                }),
            }
        }
        update
    }
}

#[cfg(test)]
#[path = "service_log_test.rs"]
mod tests;
