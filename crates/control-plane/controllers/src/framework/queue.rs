//! Work queue: a controller's deduplicating queue of object keys to reconcile, with delayed
//! requeues and per-key exponential backoff.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_metrics::{Counter, Histogram};
use quorate_net_util::Backoff;
use quorate_objects::Kind;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Initial and maximum backoff of a failing key.
const BACK_OFF_FIRST: Duration = Duration::from_millis(20);
const BACK_OFF_LONGEST: Duration = Duration::from_secs(10);
/// Maximum requeue delay. User-supplied times could overflow an [`Instant`]; a key that is
/// reconciled too early is simply requeued.
const WAIT_LONGEST: Duration = Duration::from_secs(24 * 60 * 60);
/// Histogram bucket bounds for queue and work durations, in seconds.
const DURATION_BOUNDS: &[f64] = &[0.0001, 0.001, 0.01, 0.1, 0.25, 1.0, 2.5, 10.0, 60.0];

/// Identifies the object to reconcile, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    pub kind: &'static Kind,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
}

impl Key {
    #[must_use]
    pub fn new(kind: &'static Kind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.namespace.is_empty() {
            write!(f, "{}/{}", self.kind.singular, self.name)
        } else {
            write!(f, "{}/{}/{}", self.kind.singular, self.namespace, self.name)
        }
    }
}

/// A queue's cumulative metrics. Clones share their values.
#[derive(Clone, Debug)]
pub struct QueueCounters {
    pub adds: Counter,
    pub retries: Counter,
    /// Time from a key becoming ready until a worker takes it.
    pub waited: Histogram,
    /// Time from a worker taking a key until it finishes.
    pub worked: Histogram,
}

impl Default for QueueCounters {
    fn default() -> Self {
        Self {
            adds: Counter::default(),
            retries: Counter::default(),
            waited: Histogram::new(DURATION_BOUNDS),
            worked: Histogram::new(DURATION_BOUNDS),
        }
    }
}

/// A snapshot of a queue's depth and in-progress work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLoad {
    /// Keys waiting for a worker, excluding delayed requeues.
    pub depth: usize,
    /// Sum of the ages of the reconciliations in progress.
    pub unfinished: Duration,
    /// Age of the oldest reconciliation in progress.
    pub longest: Duration,
}

/// A deduplicating queue with per-key backoff. Only one worker at a time holds a given key. The
/// size is bounded by the number of objects.
#[derive(Debug, Default)]
pub struct WorkQueue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Keys waiting for a worker, with the time each became ready.
    ready: VecDeque<(Key, Instant)>,
    /// The keys in `ready`, for deduplication.
    queued: HashSet<Key>,
    /// Keys being reconciled, with their start times.
    busy: HashMap<Key, Instant>,
    /// Keys that were added while being reconciled, and are requeued afterwards.
    again: HashSet<Key>,
    later: BTreeMap<(Instant, u64), Key>,
    due: HashMap<Key, (Instant, u64)>,
    failures: HashMap<Key, u32>,
    sequence: u64,
    counters: QueueCounters,
}

impl State {
    fn add(&mut self, key: Key) {
        if let Some(at) = self.due.remove(&key) {
            self.later.remove(&at);
        }
        if self.busy.contains_key(&key) {
            self.again.insert(key);
        } else if self.queued.insert(key.clone()) {
            self.counters.adds.inc();
            self.ready.push_back((key, Instant::now()));
        }
    }

    fn add_at(&mut self, key: Key, at: Instant) {
        if self.queued.contains(&key) || self.due.get(&key).is_some_and(|(due, _)| *due <= at) {
            return;
        }
        if let Some(old) = self.due.remove(&key) {
            self.later.remove(&old);
        }
        self.sequence += 1;
        self.due.insert(key.clone(), (at, self.sequence));
        self.later.insert((at, self.sequence), key);
    }

    fn take(&mut self, now: Instant) -> Option<Key> {
        while let Some(due) = self.later.first_entry().filter(|first| first.key().0 <= now) {
            let key = due.remove();
            self.add(key);
        }
        let (key, since) = self.ready.pop_front()?;
        self.counters.waited.observe(now.saturating_duration_since(since));
        self.queued.remove(&key);
        self.busy.insert(key.clone(), now);
        Some(key)
    }
}

impl WorkQueue {
    /// Creates an empty queue that reports to `counters`.
    pub fn new(counters: QueueCounters) -> Self {
        Self { state: Mutex::new(State { counters, ..State::default() }), changed: Notify::new() }
    }

    pub fn load(&self, now: Instant) -> QueueLoad {
        let state = self.state.lock();
        let ages = || state.busy.values().map(|since| now.saturating_duration_since(*since));
        let (unfinished, longest) = (ages().sum(), ages().max().unwrap_or_default());
        QueueLoad { depth: state.ready.len(), unfinished, longest }
    }

    /// Adds a key unless it is already queued.
    pub fn add(&self, key: Key) {
        self.state.lock().add(key);
        self.changed.notify_one();
    }

    /// Waits for the next key and takes it. Cancel-safe.
    pub async fn next(&self) -> Key {
        loop {
            let changed = self.changed.notified();
            let (key, more, due) = {
                let mut state = self.state.lock();
                let key = state.take(Instant::now());
                let due = state.later.first_key_value().map(|((at, _), _)| *at);
                (key, !state.ready.is_empty(), due)
            };
            if let Some(key) = key {
                if more {
                    // One notification may cover several keys, so wake the next worker.
                    self.changed.notify_one();
                }
                return key;
            }
            match due {
                Some(at) => tokio::select! {
                    () = changed => {}
                    () = tokio::time::sleep_until(at) => {}
                },
                None => changed.await,
            }
        }
    }

    /// Marks a key as reconciled, and requeues it after `again`, if given.
    pub fn done(&self, key: &Key, again: Option<Duration>) {
        self.done_at(key, again, Instant::now());
    }

    fn done_at(&self, key: &Key, again: Option<Duration>, now: Instant) {
        let mut state = self.state.lock();
        state.failures.remove(key);
        Self::release(&mut state, key, again, now);
        drop(state);
        self.changed.notify_one();
    }

    /// Marks a key as failed, and requeues it with backoff.
    pub fn failed(&self, key: &Key) {
        self.failed_at(key, Instant::now());
    }

    fn failed_at(&self, key: &Key, now: Instant) {
        let mut state = self.state.lock();
        state.counters.retries.inc();
        let failures = state.failures.entry(key.clone()).or_default();
        *failures = failures.saturating_add(1);
        let wait = Backoff::new(BACK_OFF_FIRST, BACK_OFF_LONGEST).delay(*failures - 1);
        // An event during the attempt must not bypass the backoff of a key that keeps failing.
        state.again.remove(key);
        Self::release(&mut state, key, Some(wait), now);
        drop(state);
        self.changed.notify_one();
    }

    fn release(state: &mut State, key: &Key, again: Option<Duration>, now: Instant) {
        if let Some(since) = state.busy.remove(key) {
            state.counters.worked.observe(now.saturating_duration_since(since));
        }
        if state.again.remove(key) {
            state.add(key.clone());
        } else if let Some(wait) = again {
            state.add_at(key.clone(), now + wait.min(WAIT_LONGEST));
        }
    }
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
