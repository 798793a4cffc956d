//! Watcher index: maps a changed key to the watchers whose range contains it, and records which
//! revisions touched each range so that watchers can skip the others. Without it, every write would
//! wake every watcher, which with thousands of watchers costs more than the write itself.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::types::{KeyRange, Revision};

/// Maximum revisions kept in a range's change log.
const MAX_TRACKED_REVISIONS: usize = 128;

/// Lets one reader wait for any number of watchers (see [`crate::Watcher::notify_on`]).
#[derive(Default)]
pub struct Notifier {
    pending: Mutex<Vec<Arc<Subscription>>>,
    notify: Notify,
}

impl Notifier {
    /// Waits until a watcher may have events.
    pub async fn notified(&self) {
        while self.pending.lock().is_empty() {
            self.notify.notified().await;
        }
    }

    /// Returns the numbers of the watchers notified since the last call. Call it before polling
    /// them, so that later changes notify again.
    pub fn take(&self) -> BTreeSet<u64> {
        let subscriptions = std::mem::take(&mut *self.pending.lock());
        let mut watchers = BTreeSet::new();
        for subscription in subscriptions {
            subscription.pending.store(false, SeqCst);
            watchers.extend(subscription.watchers.lock().iter());
        }
        watchers
    }
}

/// The watchers of one range that share one notifier.
struct Subscription {
    /// Weak, because the notifier holds its pending subscriptions.
    notifier: Weak<Notifier>,
    watchers: Mutex<BTreeSet<u64>>,
    /// Whether the subscription is in the notifier's pending list.
    pending: AtomicBool,
}

impl Subscription {
    fn wake(self: &Arc<Self>) {
        if !self.pending.swap(true, SeqCst)
            && let Some(notifier) = self.notifier.upgrade()
        {
            notifier.pending.lock().push(Arc::clone(self));
            notifier.notify.notify_one();
        }
    }
}

/// The recent revisions that changed a range.
#[derive(Debug, Default)]
struct ChangeLog {
    /// `revisions` is complete for all revisions after this one.
    after: Revision,
    revisions: VecDeque<Revision>,
    /// An inclusive span of revisions known to have no changes, from before the state was replaced.
    quiet: (Revision, Revision),
}

impl ChangeLog {
    fn after(after: Revision) -> Self {
        Self { after, ..Self::default() }
    }

    /// Records a change. Returns whether it is the range's first one since revision `begin`.
    fn note(&mut self, revision: Revision, begin: Revision) -> bool {
        let last = self.revisions.back().copied().unwrap_or(0);
        if last != revision {
            self.revisions.push_back(revision);
        }
        if self.revisions.len() > MAX_TRACKED_REVISIONS {
            self.after = self.revisions.pop_front().unwrap_or(self.after);
        }
        last < begin
    }

    /// Resets the log when a state at revision `next` replaces the one at `last`. Changes between
    /// the two are unknown. If `next` is older, all earlier changes are unknown too.
    fn forget(&mut self, last: Revision, next: Revision) {
        let quiet = self.revisions.back().copied().unwrap_or(0).max(self.after) + 1;
        let quiet = if last <= next { (quiet, last) } else { (1, 0) };
        *self = Self { after: next, revisions: VecDeque::new(), quiet };
    }

    /// The first revision from `next` on that may have changed the range.
    fn first(&self, next: Revision) -> Option<Revision> {
        if next <= self.after {
            let (quiet, last) = self.quiet;
            return Some(if (quiet..=last).contains(&next) { last + 1 } else { next });
        }
        let at = self.revisions.partition_point(|revision| *revision < next);
        self.revisions.get(at).copied()
    }
}

/// All subscriptions to one range.
struct RangeWatchers {
    changes: Arc<Mutex<ChangeLog>>,
    /// Keyed by the notifier's address.
    subscriptions: HashMap<usize, Arc<Subscription>>,
}

/// A range, classified by how it is looked up.
enum IndexKey {
    Key(Bytes),
    Prefix(Bytes),
    /// Any other range; these are checked one by one.
    Range(KeyRange),
}

impl IndexKey {
    fn of(range: &KeyRange) -> Self {
        let key = || range.key.clone();
        if range.is_single() {
            Self::Key(key())
        } else if KeyRange::prefix(key()) == *range {
            Self::Prefix(key())
        } else {
            Self::Range(range.clone())
        }
    }
}

/// All watched ranges, indexed by key and by prefix.
#[derive(Default)]
pub(crate) struct WatcherIndex {
    keys: HashMap<Bytes, RangeWatchers>,
    prefixes: HashMap<Bytes, RangeWatchers>,
    /// Number of watched prefixes of each length.
    lengths: BTreeMap<usize, usize>,
    ranges: Vec<(KeyRange, RangeWatchers)>,
    /// The newest revision recorded.
    noted: Revision,
}

/// The subscriptions to wake.
pub(crate) struct WakeList<'i>(Vec<&'i RangeWatchers>);

impl WakeList<'_> {
    pub fn wake(self) {
        self.0
            .into_iter()
            .flat_map(|group| group.subscriptions.values())
            .for_each(Subscription::wake);
    }
}

impl WatcherIndex {
    /// Records changed keys, in order, the last one at revision `newest`. The returned watchers
    /// must be woken once they can see the changes.
    pub fn note<'k>(
        &mut self,
        newest: Revision,
        changes: impl Iterator<Item = (Revision, &'k Bytes)>,
    ) -> WakeList<'_> {
        let begin = std::mem::replace(&mut self.noted, newest) + 1;
        let mut pending = Vec::new();
        for (revision, key) in changes {
            let first = |group: &&RangeWatchers| group.changes.lock().note(revision, begin);
            pending.extend(self.concerned(key).filter(first));
        }
        WakeList(pending)
    }

    fn concerned(&self, key: &Bytes) -> impl Iterator<Item = &RangeWatchers> {
        let lengths = self.lengths.keys().take_while(|length| **length <= key.len());
        let prefixes = lengths.filter_map(|length| self.prefixes.get(&key[..*length]));
        let ranges = self.ranges.iter().filter(|(range, _)| range.contains(key));
        let ranges = ranges.map(|(_, group)| group);
        self.keys.get(key).into_iter().chain(prefixes).chain(ranges)
    }

    fn all(&self) -> impl Iterator<Item = &RangeWatchers> {
        let some = self.keys.values().chain(self.prefixes.values());
        some.chain(self.ranges.iter().map(|(_, group)| group))
    }

    /// Resets all change logs after a state at `revision` has replaced the old one.
    pub fn forget(&mut self, revision: Revision) {
        self.all().for_each(|group| group.changes.lock().forget(self.noted, revision));
        self.noted = revision;
    }

    pub fn wake_all(&self) {
        WakeList(self.all().collect()).wake();
    }

    fn group(&mut self, interest: &IndexKey) -> &mut RangeWatchers {
        let changes = ChangeLog::after(self.noted);
        let new = || RangeWatchers {
            changes: Arc::new(Mutex::new(changes)),
            subscriptions: HashMap::new(),
        };
        match interest {
            IndexKey::Key(key) => self.keys.entry(key.clone()).or_insert_with(new),
            IndexKey::Prefix(prefix) => self.prefixes.entry(prefix.clone()).or_insert_with(|| {
                *self.lengths.entry(prefix.len()).or_default() += 1;
                new()
            }),
            IndexKey::Range(range) => {
                let at = self.ranges.iter().position(|(known, _)| known == range);
                let at = at.unwrap_or_else(|| {
                    self.ranges.push((range.clone(), new()));
                    self.ranges.len() - 1
                });
                &mut self.ranges[at].1
            }
        }
    }

    /// Removes a range that has no subscriptions left.
    fn remove(&mut self, interest: &IndexKey) {
        match interest {
            IndexKey::Key(key) => {
                self.keys.remove(key);
            }
            IndexKey::Prefix(prefix) => {
                self.prefixes.remove(prefix);
                if let Some(count) = self.lengths.get_mut(&prefix.len()) {
                    *count -= 1;
                    if *count == 0 {
                        self.lengths.remove(&prefix.len());
                    }
                }
            }
            IndexKey::Range(range) => self.ranges.retain(|(known, _)| known != range),
        }
    }
}

/// One watcher's entry in the index; removed on drop.
pub(crate) struct Registration {
    interests: Arc<Mutex<WatcherIndex>>,
    interest: IndexKey,
    changes: Arc<Mutex<ChangeLog>>,
    notifier: Arc<Notifier>,
    number: u64,
}

impl Registration {
    /// Registers a watcher: changes in `range` wake `notifier` with `number`.
    pub fn at(
        interests: &Arc<Mutex<WatcherIndex>>,
        range: &KeyRange,
        notifier: &Arc<Notifier>,
        number: u64,
    ) -> Self {
        let interest = IndexKey::of(range);
        let mut all = interests.lock();
        let group = all.group(&interest);
        let subscription =
            group.subscriptions.entry(Arc::as_ptr(notifier).addr()).or_insert_with(|| {
                let (watchers, pending) = Default::default();
                Arc::new(Subscription { notifier: Arc::downgrade(notifier), watchers, pending })
            });
        subscription.watchers.lock().insert(number);
        let changes = Arc::clone(&group.changes);
        drop(all);
        let (interests, notifier) = (Arc::clone(interests), Arc::clone(notifier));
        Self { interests, interest, changes, notifier, number }
    }

    pub fn notifier(&self) -> &Arc<Notifier> {
        &self.notifier
    }

    /// The first revision from `next` on that may have changed the range, up to the newest one
    /// recorded.
    pub fn first_change(&self, next: Revision) -> Option<Revision> {
        self.changes.lock().first(next)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut all = self.interests.lock();
        let subscriptions = &mut all.group(&self.interest).subscriptions;
        let notifier = Arc::as_ptr(&self.notifier).addr();
        let alone = subscriptions.get(&notifier).is_some_and(|subscription| {
            let mut watchers = subscription.watchers.lock();
            watchers.remove(&self.number);
            watchers.is_empty()
        });
        if alone {
            subscriptions.remove(&notifier);
        }
        if subscriptions.is_empty() {
            all.remove(&self.interest);
        }
    }
}

#[cfg(test)]
#[path = "watcher_index_test.rs"]
mod tests;
