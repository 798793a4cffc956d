//! Reads a range of the watch cache at its current revision, or at a past one.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_objects::Kind;

use super::{Cache, Change};
use crate::error::RegistryError;
use crate::object::Object;

/// An object's namespace and name, by which lists are sorted.
pub(crate) type SortKey<'a> = (&'a str, &'a str);

pub(crate) fn sort_key(object: &Object) -> SortKey<'_> {
    (object.namespace(), object.name())
}

/// The objects to read.
#[derive(Clone, Copy)]
pub(crate) struct ListRange<'a> {
    pub kind: &'static Kind,
    /// `None` or "" means all namespaces.
    pub namespace: Option<&'a str>,
    /// `None` means the current revision.
    pub revision: Option<u64>,
    /// The range starts after this key.
    pub after: SortKey<'a>,
}

impl<'a> ListRange<'a> {
    /// A range that starts at the first object.
    pub fn all(kind: &'static Kind, namespace: Option<&'a str>, revision: Option<u64>) -> Self {
        Self { kind, namespace, revision, after: ("", "") }
    }

    fn contains(&self, key: SortKey<'_>) -> bool {
        let only = self.namespace.filter(|ns| self.kind.namespaced && !ns.is_empty());
        key > self.after && only.is_none_or(|namespace| namespace == key.0)
    }
}

/// The first objects of a [`ListRange`].
pub(crate) struct Listing {
    pub objects: Vec<Arc<Object>>,
    pub revision: u64,
    /// The number of further objects in the range.
    pub remaining: usize,
}

impl Cache {
    /// The first `limit` objects of a range. A past revision is served by undoing the later changes
    /// in the history. Objects beyond the limit are counted without being read.
    pub(crate) fn objects_at(
        &self,
        range: ListRange<'_>,
        limit: usize,
    ) -> Result<Listing, RegistryError> {
        let ListRange { kind, namespace, after, .. } = range;
        let state = self.state.read();
        let revision = range.revision.unwrap_or(state.view.revision);
        state.history.check_known(revision)?;
        // The objects that have changed since `revision`, as they were then.
        let mut changed = BTreeMap::new();
        if let Some(ring) = state.history.rings.get(kind) {
            if revision < ring.floor {
                return Err(RegistryError::Gone { requested: revision, oldest: ring.floor });
            }
            let start = ring.changes.partition_point(|change| change.revision <= revision);
            for Change { old, new, .. } in ring.changes.range(start..) {
                let key = old.as_deref().or(new.as_deref()).map(sort_key);
                if let Some(key) = key.filter(|key| range.contains(*key)) {
                    changed.entry(key).or_insert(old.as_ref());
                }
            }
        }
        let current = || state.view.iter_after(kind, namespace, after);
        let unchanged = current().filter(|object| !changed.contains_key(&sort_key(object)));
        let restored = || changed.values().copied().flatten();
        let mut objects: Vec<_> =
            unchanged.take(limit).chain(restored().take(limit)).cloned().collect();
        if restored().next().is_some() {
            // A stable sort merges the two sorted runs in linear time.
            objects.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
            objects.truncate(limit);
        }
        let mut remaining = 0;
        if objects.len() == limit {
            let newer = changed.keys().filter(|key| state.view.get(kind, key.0, key.1).is_some());
            remaining = current().count() - newer.count() + restored().count() - limit;
        }
        Ok(Listing { objects, revision, remaining })
    }
}
