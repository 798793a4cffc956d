//! Change history of the watch cache: a ring buffer per kind, limited in length and, over all kinds,
//! in memory.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate_objects::{Kind, kinds};
use tokio::time::Instant;

use crate::error::RegistryError;
use crate::object::Object;

/// Memory limit for the replaced and deleted objects that the history retains.
pub(super) const MAX_BYTES: usize = 64 << 20;
/// The limit between bursts. Without it, each kind's ring buffer would go on filling for hours.
const SETTLED_BYTES: usize = MAX_BYTES / 2;
/// [`SETTLED_BYTES`] never evicts a change that is younger than this.
const MIN_AGE: Duration = Duration::from_secs(60);
/// [`SETTLED_BYTES`] leaves each kind this many changes.
const MIN_CHANGES: usize = 100;
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
/// Approximate memory of an object without its JSON and its metadata items.
const OBJECT_BYTES: usize = 1280;
/// Memory overhead of a decoded label, annotation or other metadata item, excluding its text.
const METADATA_ITEM_BYTES: usize = 128;

/// A creation, update or deletion.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    /// Position among the changes of all kinds, which watchers use as their cursor.
    pub seq: u64,
    pub revision: u64,
    /// `None` for a creation.
    pub old: Option<Arc<Object>>,
    /// `None` for a deletion.
    pub new: Option<Arc<Object>>,
    recorded: Instant,
}

/// The latest changes of one kind.
#[derive(Default)]
pub(super) struct Ring {
    pub changes: VecDeque<Change>,
    /// Changes up to this revision may be missing.
    pub floor: u64,
    /// `seq` of the last evicted change.
    pub floor_seq: u64,
    bytes: usize,
}

impl Ring {
    /// Evicts the oldest change, and returns the bytes that were charged for it.
    fn evict(&mut self) -> usize {
        let Some(change) = self.changes.pop_front() else { return 0 };
        self.floor = self.floor.max(change.revision);
        self.floor_seq = change.seq;
        let bytes = retained_bytes(change.old.as_deref());
        self.bytes -= bytes;
        bytes
    }
}

/// The bytes that a change retains. Only the old object counts, because the new one is either
/// current or the old object of a later change.
pub(super) fn retained_bytes(old: Option<&Object>) -> usize {
    old.map_or(0, |Object { json, meta, .. }| {
        let maps = meta.labels.iter().chain(&meta.annotations).flatten();
        let text = maps.map(|(key, value)| key.len() + value.len());
        let finalizers = meta.finalizers.iter().flatten().map(String::len);
        let owners = meta.owner_references.iter().flatten().map(|owner| owner.name.len());
        let items = text.chain(finalizers).chain(owners);
        OBJECT_BYTES + json.len() + items.map(|bytes| bytes + METADATA_ITEM_BYTES).sum::<usize>()
    })
}

/// The ring buffers of all kinds.
pub(super) struct History {
    pub rings: HashMap<&'static Kind, Ring>,
    /// `seq` of the latest change.
    pub seq: u64,
    /// Maximum number of changes per kind.
    pub capacity: usize,
    /// From the revision before the first relist to that of the last. A relist merges all changes into
    /// its own revision, so the state at the revisions in between is unknown.
    pub relisted: Option<(u64, u64)>,
    bytes: usize,
    settled: Instant,
}

impl History {
    pub fn new(capacity: usize) -> Self {
        Self {
            rings: HashMap::new(),
            seq: 0,
            capacity,
            relisted: None,
            bytes: 0,
            settled: Instant::now(),
        }
    }

    /// Fails if a relist has skipped `revision`.
    pub fn check_known(&self, revision: u64) -> Result<(), RegistryError> {
        match self.relisted {
            Some((before, oldest)) if before < revision && revision < oldest => {
                Err(RegistryError::Gone { requested: revision, oldest })
            }
            _ => Ok(()),
        }
    }

    /// Frees the changes of kinds whose CRD is gone, after [`MIN_AGE`]. Their floors stay, so that a
    /// watcher that has missed them relists.
    fn clear_deleted(&mut self, served: &HashSet<&'static Kind>, now: Instant) {
        let is_old = |change: &Change| now.duration_since(change.recorded) >= MIN_AGE;
        for (kind, ring) in &mut self.rings {
            if ring.changes.back().is_some_and(is_old) && !served.contains(kind) {
                while !ring.changes.is_empty() {
                    self.bytes -= ring.evict();
                }
                ring.changes.shrink_to_fit();
            }
        }
    }

    /// Evicts the oldest changes of all kinds, down to [`SETTLED_BYTES`].
    fn settle(&mut self, now: Instant) {
        self.settled = now;
        while self.bytes > SETTLED_BYTES {
            let long = self.rings.values_mut().filter(|ring| ring.changes.len() > MIN_CHANGES);
            let Some(oldest) = long.min_by_key(|ring| ring.changes[0].seq) else { return };
            if now.duration_since(oldest.changes[0].recorded) < MIN_AGE {
                return;
            }
            self.bytes -= oldest.evict();
        }
    }

    /// Applies the limits that depend on the age of changes.
    pub fn trim(&mut self, now: Instant) {
        self.clear_deleted(&kinds().into_iter().collect(), now);
        self.settle(now);
    }

    /// Appends a change. Over [`MAX_BYTES`], the kind that uses the most memory loses its oldest
    /// changes, so large objects of one kind do not shorten the history of the others.
    pub fn record(
        &mut self,
        kind: &'static Kind,
        revision: u64,
        old: Option<Arc<Object>>,
        new: Option<Arc<Object>>,
    ) {
        let recorded = Instant::now();
        if recorded.duration_since(self.settled) >= SETTLE_INTERVAL {
            self.trim(recorded);
        }
        self.seq += 1;
        let ring = self.rings.entry(kind).or_default();
        if ring.changes.len() >= self.capacity.max(1) {
            self.bytes -= ring.evict();
        }
        let bytes = retained_bytes(old.as_deref());
        ring.changes.push_back(Change { seq: self.seq, revision, old, new, recorded });
        ring.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > MAX_BYTES
            && let Some(largest) = self.rings.values_mut().max_by_key(|ring| ring.bytes)
        {
            // Otherwise this loop would never end, and it holds the cache's write lock.
            assert!(
                !largest.changes.is_empty(),
                "the history counts {} bytes, so its largest ring buffer must not be empty",
                self.bytes
            );
            self.bytes -= largest.evict();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    fn object(kind: &'static Kind, bytes: usize) -> Arc<Object> {
        let value = json!({"apiVersion": "v1", "kind": kind.kind,
            "metadata": {"name": "a", "namespace": "default"}, "data": {"a": "x".repeat(bytes)}});
        Arc::new(Object::from_value(kind, value, 1).unwrap())
    }

    #[test]
    fn large_objects_evict_only_their_own_kind() {
        let (small, large) = (object(&kinds::SECRET, 4), object(&kinds::CONFIG_MAP, 1 << 20));
        let mut history = History::new(1000);
        history.record(small.kind, 1, Some(Arc::clone(&small)), None);
        for revision in 2..=200 {
            history.record(large.kind, revision, Some(Arc::clone(&large)), None);
        }
        let ring = &history.rings[large.kind];
        assert_eq!((ring.changes.len(), ring.floor, ring.floor_seq), (63, 137, 137));
        assert_eq!(history.rings[small.kind].changes.len(), 1);
        assert_eq!(history.bytes, history.rings.values().map(|ring| ring.bytes).sum::<usize>());
    }

    #[tokio::test(start_paused = true)]
    async fn deleted_kind_keeps_only_its_floor() {
        let (kept, deleted) = (object(&kinds::SECRET, 4), object(&kinds::CONFIG_MAP, 4));
        let mut history = History::new(1000);
        history.record(kept.kind, 1, Some(Arc::clone(&kept)), None);
        history.record(deleted.kind, 2, Some(Arc::clone(&deleted)), None);
        let served = HashSet::from([kept.kind]);
        history.clear_deleted(&served, Instant::now());
        assert_eq!(Arc::strong_count(&deleted), 2, "watchers may still need it");
        history.clear_deleted(&served, Instant::now() + MIN_AGE);
        assert_eq!((Arc::strong_count(&deleted), history.rings[deleted.kind].floor), (1, 2));
        assert_eq!(history.bytes, retained_bytes(Some(&*kept)));
    }

    #[tokio::test(start_paused = true)]
    async fn settles_after_burst() {
        let (small, large) = (object(&kinds::SECRET, 4), object(&kinds::CONFIG_MAP, 100_000));
        let mut history = History::new(1000);
        for revision in 1..=800 {
            let old = if revision <= 200 { &small } else { &large };
            history.record(old.kind, revision, Some(Arc::clone(old)), None);
        }
        tokio::time::advance(MIN_AGE / 2).await;
        history.record(large.kind, 801, None, Some(Arc::clone(&large)));
        assert!(history.rings.values().all(|ring| ring.floor == 0), "recent changes stay");

        tokio::time::advance(MIN_AGE / 2).await;
        history.record(large.kind, 802, None, Some(Arc::clone(&large)));
        assert!((SETTLED_BYTES - 110_000..=SETTLED_BYTES).contains(&history.bytes));
        let ring = &history.rings[small.kind];
        assert_eq!((ring.changes.len(), ring.floor), (MIN_CHANGES, 100));
    }
}
