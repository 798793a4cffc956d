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

/// Of a range, so many of the last revisions that changed it are known.
const CHANGES: usize = 128;

/// Where one reader waits for any number of watchers (see [`crate::Watcher::rings`]).
#[derive(Default)]
pub struct Bell {
    rung: Mutex<Vec<Arc<Place>>>,
    notify: Notify,
}

impl Bell {
    /// Waits until a watcher may have something.
    pub async fn rung(&self) {
        while self.rung.lock().is_empty() {
            self.notify.notified().await;
        }
    }

    /// The numbers of the watchers that may have something since the last call. To be called before
    /// looking at them: what changes afterwards rings again.
    pub fn take(&self) -> BTreeSet<u64> {
        let places = std::mem::take(&mut *self.rung.lock());
        let mut watchers = BTreeSet::new();
        for place in places {
            place.rung.store(false, SeqCst);
            watchers.extend(place.watchers.lock().iter());
        }
        watchers
    }
}

/// The watchers of one range for whom one reader waits.
struct Place {
    /// Which in turn has the places that it was rung for.
    bell: Weak<Bell>,
    watchers: Mutex<BTreeSet<u64>>,
    /// Is it among those that the bell has been rung for?
    rung: AtomicBool,
}

impl Place {
    fn ring(self: &Arc<Self>) {
        if !self.rung.swap(true, SeqCst)
            && let Some(bell) = self.bell.upgrade()
        {
            bell.rung.lock().push(Arc::clone(self));
            bell.notify.notify_one();
        }
    }
}

/// When a range was changed.
#[derive(Debug, Default)]
struct Changes {
    /// All after this revision are here.
    after: Revision,
    revisions: VecDeque<Revision>,
    /// Nothing was changed from the one to the other: what is left of the time before the state was
    /// replaced.
    quiet: (Revision, Revision),
}

impl Changes {
    fn after(after: Revision) -> Self {
        Self { after, ..Self::default() }
    }

    /// Is it the first of the range since `begin`?
    fn note(&mut self, revision: Revision, begin: Revision) -> bool {
        let last = self.revisions.back().copied().unwrap_or(0);
        if last != revision {
            self.revisions.push_back(revision);
        }
        if self.revisions.len() > CHANGES {
            self.after = self.revisions.pop_front().unwrap_or(self.after);
        }
        last < begin
    }

    /// The state is replaced: what leads from `last` to `next` is not known, and when it goes back,
    /// nothing is.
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

/// All who wait for one range.
struct Group {
    changes: Arc<Mutex<Changes>>,
    /// By their bells' addresses.
    places: HashMap<usize, Arc<Place>>,
}

/// A range as it is looked for.
enum Interest {
    Key(Bytes),
    Prefix(Bytes),
    /// Neither of them.
    Range(KeyRange),
}

impl Interest {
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

/// All ranges that somebody waits for.
#[derive(Default)]
pub(crate) struct Interests {
    keys: HashMap<Bytes, Group>,
    prefixes: HashMap<Bytes, Group>,
    /// How many prefixes have which length.
    lengths: BTreeMap<usize, usize>,
    ranges: Vec<(KeyRange, Group)>,
    /// The newest revision that was noted.
    noted: Revision,
}

/// Those who are to be woken.
pub(crate) struct Rung<'i>(Vec<&'i Group>);

impl Rung<'_> {
    pub fn ring(self) {
        self.0.into_iter().flat_map(|group| group.places.values()).for_each(Place::ring);
    }
}

impl Interests {
    /// Notes changes of keys, in order, the last one at revision `newest`. Their readers are to be rung
    /// for when they can see them.
    pub fn note<'k>(
        &mut self,
        newest: Revision,
        changes: impl Iterator<Item = (Revision, &'k Bytes)>,
    ) -> Rung<'_> {
        let begin = std::mem::replace(&mut self.noted, newest) + 1;
        let mut rung = Vec::new();
        for (revision, key) in changes {
            let first = |group: &&Group| group.changes.lock().note(revision, begin);
            rung.extend(self.concerned(key).filter(first));
        }
        Rung(rung)
    }

    fn concerned(&self, key: &Bytes) -> impl Iterator<Item = &Group> {
        let lengths = self.lengths.keys().take_while(|length| **length <= key.len());
        let prefixes = lengths.filter_map(|length| self.prefixes.get(&key[..*length]));
        let ranges = self.ranges.iter().filter(|(range, _)| range.contains(key));
        let ranges = ranges.map(|(_, group)| group);
        self.keys.get(key).into_iter().chain(prefixes).chain(ranges)
    }

    fn all(&self) -> impl Iterator<Item = &Group> {
        let some = self.keys.values().chain(self.prefixes.values());
        some.chain(self.ranges.iter().map(|(_, group)| group))
    }

    /// The state is replaced by one at this revision.
    pub fn forget(&mut self, revision: Revision) {
        self.all().for_each(|group| group.changes.lock().forget(self.noted, revision));
        self.noted = revision;
    }

    /// Rings for everybody.
    pub fn ring_all(&self) {
        Rung(self.all().collect()).ring();
    }

    fn group(&mut self, interest: &Interest) -> &mut Group {
        let changes = Changes::after(self.noted);
        let new = || Group { changes: Arc::new(Mutex::new(changes)), places: HashMap::new() };
        match interest {
            Interest::Key(key) => self.keys.entry(key.clone()).or_insert_with(new),
            Interest::Prefix(prefix) => self.prefixes.entry(prefix.clone()).or_insert_with(|| {
                *self.lengths.entry(prefix.len()).or_default() += 1;
                new()
            }),
            Interest::Range(range) => {
                let at = self.ranges.iter().position(|(known, _)| known == range);
                let at = at.unwrap_or_else(|| {
                    self.ranges.push((range.clone(), new()));
                    self.ranges.len() - 1
                });
                &mut self.ranges[at].1
            }
        }
    }

    /// Removes a range for which nobody waits any more.
    fn remove(&mut self, interest: &Interest) {
        match interest {
            Interest::Key(key) => {
                self.keys.remove(key);
            }
            Interest::Prefix(prefix) => {
                self.prefixes.remove(prefix);
                if let Some(count) = self.lengths.get_mut(&prefix.len()) {
                    *count -= 1;
                    if *count == 0 {
                        self.lengths.remove(&prefix.len());
                    }
                }
            }
            Interest::Range(range) => self.ranges.retain(|(known, _)| known != range),
        }
    }
}

/// One watcher's entry; gone when it is dropped.
pub(crate) struct Waiting {
    interests: Arc<Mutex<Interests>>,
    interest: Interest,
    changes: Arc<Mutex<Changes>>,
    bell: Arc<Bell>,
    number: u64,
}

impl Waiting {
    /// From now on the bell is rung, with this number, for what changes in the range.
    pub fn at(
        interests: &Arc<Mutex<Interests>>,
        range: &KeyRange,
        bell: &Arc<Bell>,
        number: u64,
    ) -> Self {
        let interest = Interest::of(range);
        let mut all = interests.lock();
        let group = all.group(&interest);
        let place = group.places.entry(Arc::as_ptr(bell).addr()).or_insert_with(|| {
            let (watchers, rung) = Default::default();
            Arc::new(Place { bell: Arc::downgrade(bell), watchers, rung })
        });
        place.watchers.lock().insert(number);
        let changes = Arc::clone(&group.changes);
        drop(all);
        let (interests, bell) = (Arc::clone(interests), Arc::clone(bell));
        Self { interests, interest, changes, bell, number }
    }

    pub fn bell(&self) -> &Arc<Bell> {
        &self.bell
    }

    /// The first revision from `next` on that may have changed the range, of those that are noted.
    pub fn first_change(&self, next: Revision) -> Option<Revision> {
        self.changes.lock().first(next)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut all = self.interests.lock();
        let places = &mut all.group(&self.interest).places;
        let bell = Arc::as_ptr(&self.bell).addr();
        let alone = places.get(&bell).is_some_and(|place| {
            let mut watchers = place.watchers.lock();
            watchers.remove(&self.number);
            watchers.is_empty()
        });
        if alone {
            places.remove(&bell);
        }
        if places.is_empty() {
            all.remove(&self.interest);
        }
    }
}

#[cfg(test)]
#[path = "interests_test.rs"]
mod tests;
