//! Cache of decoded objects: an object's typed form is kept from its first use until it is evicted.
//!
//! It holds only objects that exist, within a process-wide [`MemoryBudget`]. Eviction prefers objects
//! that have not been read recently.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_objects::Decoded;
use quorate_process_local::ProcessLocal;

/// The limit holds about 15,000 pods. A controller reads all pods of a workload in each pass, and
/// would decode them each time if they did not fit.
static PROCESS_BUDGET: ProcessLocal<MemoryBudget> =
    ProcessLocal::new(|| MemoryBudget::new(160 << 20, 32 << 20));
/// Stale queue entries that are tolerated before the queue is swept.
const MAX_DEAD_ENTRIES: usize = 1024;

/// Evicts objects that nobody has read since the last call, down to the idle limit.
pub(crate) fn evict_idle() {
    PROCESS_BUDGET.get().evict_idle();
}

/// Limits on the memory of decoded objects, in bytes.
struct MemoryBudget {
    limit: usize,
    /// Above this, only objects that are in use are kept.
    idle_limit: usize,
    kept: Mutex<BudgetUsage>,
}

struct BudgetUsage {
    /// The eviction queue of cached slots. It may also hold dead entries.
    order: VecDeque<Weak<Slot>>,
    /// The length of the queue after it was last swept.
    swept: usize,
    bytes: usize,
}

impl MemoryBudget {
    const fn new(limit: usize, idle_limit: usize) -> Self {
        let order = VecDeque::new();
        Self { limit, idle_limit, kept: Mutex::new(BudgetUsage { order, swept: 0, bytes: 0 }) }
    }

    fn enqueue(&self, slot: &Arc<Slot>) {
        let mut kept = self.kept.lock();
        kept.order.push_back(Arc::downgrade(slot));
        if kept.order.len() > 2 * kept.swept + MAX_DEAD_ENTRIES {
            kept.order.retain(|slot| slot.strong_count() > 0);
            kept.swept = kept.order.len();
        }
    }

    /// Passes over the queue at most once, evicting until usage is within `limit`.
    fn shrink(&self, limit: usize, even_if_read: bool) {
        let all = self.kept.lock().order.len();
        for _ in 0..all {
            let mut kept = self.kept.lock();
            if kept.bytes <= limit {
                return;
            }
            let Some(next) = kept.order.pop_front() else { return };
            // A slot's lock is always taken before the budget's.
            drop(kept);
            let Some(slot) = next.upgrade() else { continue };
            if !slot.evict(even_if_read) {
                self.kept.lock().order.push_back(next);
            }
        }
    }

    fn evict_idle(&self) {
        self.shrink(self.idle_limit, false);
    }
}

struct Entry {
    decoded: Decoded,
    /// The memory that it occupies, in bytes.
    size: usize,
    /// Whether this is an earlier version of the object, which differs in its status.
    inherited: bool,
}

#[derive(Default)]
struct State {
    /// Filled on first use.
    entry: Option<Entry>,
    /// Whether the slot was read since it was filled or last considered for eviction.
    read: bool,
    /// Whether it was ever read, so that the next version probably will be.
    has_reader: bool,
    /// Whether the slot is in the eviction queue.
    queued: bool,
    /// Whether a newer version has replaced the object.
    superseded: bool,
}

impl State {
    fn current(&self) -> Option<Decoded> {
        let entry = self.entry.as_ref().filter(|entry| !entry.inherited)?;
        Some(Arc::clone(&entry.decoded))
    }
}

struct Slot {
    state: Mutex<State>,
    budget: &'static MemoryBudget,
}

impl Slot {
    fn take(&self, state: &mut State) -> Option<Entry> {
        let entry = state.entry.take()?;
        self.budget.kept.lock().bytes -= entry.size;
        Some(entry)
    }

    /// Drops the decoded object, unless it was read recently and `even_if_read` is false. Returns
    /// whether the slot is now empty, and so leaves the queue.
    fn evict(&self, even_if_read: bool) -> bool {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.read) && !even_if_read && state.entry.is_some() {
            return false;
        }
        self.take(&mut state);
        state.queued = false;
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
    pub fn new() -> Self {
        Self::within(PROCESS_BUDGET.get())
    }

    fn within(budget: &'static MemoryBudget) -> Self {
        Self(Arc::new(Slot { state: Mutex::default(), budget }))
    }

    /// The decoded object, if it is cached.
    pub fn get(&self) -> Option<Decoded> {
        let mut state = self.0.state.lock();
        state.read = true;
        state.has_reader = true;
        state.current()
    }

    /// Like [`Self::get`], but does not count as a use.
    pub fn peek(&self) -> Option<Decoded> {
        self.0.state.lock().current()
    }

    /// Caches `decoded`, which occupies `size` bytes, unless the object is superseded. If another
    /// value is already cached, returns that one instead.
    pub fn keep(&self, decoded: Decoded, size: usize) -> Decoded {
        self.fill(Entry { decoded, size, inherited: false })
    }

    fn fill(&self, entry: Entry) -> Decoded {
        let (budget, decoded) = (self.0.budget, Arc::clone(&entry.decoded));
        let mut state = self.0.state.lock();
        if let Some(first) = state.current() {
            return first;
        }
        if state.superseded || entry.size > budget.limit {
            return decoded;
        }
        self.0.take(&mut state);
        budget.kept.lock().bytes += entry.size;
        state.entry = Some(entry);
        state.read = false;
        if !std::mem::replace(&mut state.queued, true) {
            budget.enqueue(&self.0);
        }
        drop(state);
        budget.shrink(budget.limit, false);
        budget.shrink(budget.limit, true);
        decoded
    }

    /// Gives up the decoded object permanently, because the change history is rarely read again. If
    /// it had a reader, it passes to the version that `heir` returns.
    pub fn mark_superseded<'a>(&self, heir: impl FnOnce() -> Option<&'a Self>) {
        let mut state = self.0.state.lock();
        state.superseded = true;
        let entry = self.0.take(&mut state).filter(|_| state.has_reader);
        drop(state);
        if let Some(entry) = entry
            && let Some(heir) = heir()
        {
            heir.fill(Entry { inherited: true, ..entry });
        }
    }

    /// Removes the earlier version that [`Self::mark_superseded`] has passed on.
    pub fn take_inherited(&self) -> Option<Decoded> {
        let mut state = self.0.state.lock();
        if !state.entry.as_ref()?.inherited {
            return None;
        }
        self.0.take(&mut state).map(|entry| entry.decoded)
    }

    /// Whether to prefetch the object: it is current and not yet decoded, and there is room.
    pub fn is_wanted(&self) -> bool {
        let (budget, state) = (self.0.budget, self.0.state.lock());
        !state.superseded && state.entry.is_none() && budget.kept.lock().bytes < budget.idle_limit
    }
}

#[cfg(test)]
#[path = "typed_cache_test.rs"]
mod tests;
