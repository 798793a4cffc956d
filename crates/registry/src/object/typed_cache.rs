//! Cache of decoded objects: an object's typed form is kept from its first use until it is evicted.
//!
//! A decoded object takes about five times the memory of its JSON, so the cache is bounded by a
//! process-wide [`MemoryBudget`]. Eviction prefers objects that have not been read recently.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_objects::Decoded;
use quorate_process_local::ProcessLocal;

/// The budget shared by the whole process: about 15,000 pods, or a cluster of 500 nodes.
static PROCESS_BUDGET: ProcessLocal<MemoryBudget> =
    ProcessLocal::new(|| MemoryBudget::new(32 * 1024 * 1024));
/// Stale queue entries that are tolerated before the queue is swept.
const MAX_DEAD_ENTRIES: usize = 64 * 1024;

/// Limit on the objects that are kept decoded, measured in bytes of their JSON.
pub(crate) struct MemoryBudget {
    limit: usize,
    kept: Mutex<BudgetUsage>,
}

struct BudgetUsage {
    /// The eviction queue of cached slots. It may also hold dead entries.
    order: VecDeque<Weak<Slot>>,
    objects: usize,
    bytes: usize,
}

impl MemoryBudget {
    const fn new(limit: usize) -> Self {
        let order = VecDeque::new();
        Self { limit, kept: Mutex::new(BudgetUsage { order, objects: 0, bytes: 0 }) }
    }

    fn has_room(&self, size: usize) -> bool {
        self.kept.lock().bytes + size <= self.limit
    }

    /// Charges `size` bytes for an object that is about to be cached.
    fn reserve(&self, size: usize) {
        let mut kept = self.kept.lock();
        kept.objects += 1;
        kept.bytes += size;
    }

    /// Queues a reserved slot that has just been filled, and evicts until usage is within the
    /// limit. Slots read since the last pass get a second chance.
    fn enter(&self, slot: &Arc<Slot>) {
        let mut kept = self.kept.lock();
        kept.order.push_back(Arc::downgrade(slot));
        if kept.order.len() > 2 * kept.objects + MAX_DEAD_ENTRIES {
            kept.order.retain(|slot| slot.strong_count() > 0);
        }
        let all = kept.order.len();
        drop(kept);
        for looked_at in 0..2 * all {
            let mut kept = self.kept.lock();
            if kept.bytes <= self.limit {
                return;
            }
            let Some(next) = kept.order.pop_front() else { return };
            // Eviction takes the lock again.
            drop(kept);
            let Some(slot) = next.upgrade() else { continue };
            // The second pass also evicts recently read slots.
            if !slot.evict(looked_at >= all) {
                self.kept.lock().order.push_back(next);
            }
        }
    }

    /// Releases the bytes charged by `reserve`.
    fn release(&self, size: usize) {
        let mut kept = self.kept.lock();
        kept.objects -= 1;
        kept.bytes -= size;
    }
}

#[derive(Default)]
struct State {
    /// Filled on first use.
    decoded: Option<Decoded>,
    /// Whether the slot was read since it was filled or last considered for eviction.
    read: bool,
    /// Whether a newer version has replaced the object.
    superseded: bool,
}

struct Slot {
    state: Mutex<State>,
    /// The size of the object's JSON, in bytes.
    size: usize,
    budget: &'static MemoryBudget,
}

impl Slot {
    /// Drops the decoded object, unless it was read recently and `even_if_read` is false. Returns
    /// whether the slot is now empty.
    fn evict(&self, even_if_read: bool) -> bool {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.read) && !even_if_read && state.decoded.is_some() {
            return false;
        }
        let decoded = state.decoded.take();
        drop(state);
        if decoded.is_some() {
            self.budget.release(self.size);
        }
        true
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.evict(true);
    }
}

/// The decoded form of an object, while it is cached.
pub(crate) struct LazyTyped(Arc<Slot>);

impl LazyTyped {
    /// `size` is the length of the object's JSON, in bytes.
    pub fn new(size: usize) -> Self {
        Self::within(PROCESS_BUDGET.get(), size)
    }

    fn within(budget: &'static MemoryBudget, size: usize) -> Self {
        Self(Arc::new(Slot { state: Mutex::default(), size, budget }))
    }

    /// The decoded object, if it is cached.
    pub fn get(&self) -> Option<Decoded> {
        let mut state = self.0.state.lock();
        state.read = true;
        state.decoded.clone()
    }

    /// Caches `decoded` unless the object is superseded. If another value is already cached,
    /// returns that one instead.
    pub fn keep(&self, decoded: Decoded) -> Decoded {
        let (budget, size) = (self.0.budget, self.0.size);
        // Reserve first, so that a concurrent eviction cannot release bytes that were never
        // charged.
        budget.reserve(size);
        let mut state = self.0.state.lock();
        let first = if state.superseded { Some(decoded.clone()) } else { state.decoded.clone() };
        if let Some(first) = first {
            drop(state);
            budget.release(size);
            return first;
        }
        state.decoded = Some(Arc::clone(&decoded));
        state.read = false;
        drop(state);
        budget.enter(&self.0);
        decoded
    }

    /// Drops the decoded object permanently, because a newer version exists. The change history
    /// keeps only the JSON, which is rarely read again.
    pub fn mark_superseded(&self) {
        self.0.state.lock().superseded = true;
        self.0.evict(true);
    }

    /// Whether to prefetch the object: it is current, not yet decoded, and fits without evicting
    /// another.
    pub fn is_wanted(&self) -> bool {
        let state = self.0.state.lock();
        let wanted = !state.superseded && state.decoded.is_none();
        drop(state);
        wanted && self.0.budget.has_room(self.0.size)
    }
}

#[cfg(test)]
#[path = "typed_cache_test.rs"]
mod tests;
