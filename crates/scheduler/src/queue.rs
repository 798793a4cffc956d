//! Scheduling queue: holds pending pods as active, backing off, unschedulable or in flight, and
//! decides when each is retried.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;

use quorate_net_util::Backoff;

use crate::reason::{Filter, FilterSet};
use crate::snapshot::{Class, PodKey};

/// A pending pod and its scheduling state.
#[derive(Clone, Debug)]
pub struct QueuedPod {
    /// The latest version from the watch cache.
    pub pod: Arc<Pod>,
    /// The store revision of `pod`.
    pub revision: u64,
    pub class: Class,
    /// Failed attempts since the pod's requirements last changed.
    pub attempts: u32,
    /// The filters that rejected nodes in the last attempt.
    pub refused_by: FilterSet,
}

/// The part of the queue that a pending pod is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueState {
    /// Ready for an attempt, ordered by this rank.
    Active(Rank),
    /// Backing off until this time.
    BackOff(Instant, u64),
    /// Waiting for a cluster change. Holds the end of its backoff.
    Unschedulable(Instant),
    /// Being scheduled or committed. Holds the value of `wakes` when the attempt began.
    InFlight(u64),
}

impl QueueState {
    /// Whether the pod's last attempt failed.
    fn is_refused(self) -> bool {
        matches!(self, Self::BackOff(..) | Self::Unschedulable(_))
    }
}

/// The number of pods in each part of the queue, excluding those in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingPods {
    /// Ready for an attempt.
    pub active: usize,
    /// Waiting for their backoff to expire.
    pub back_off: usize,
    /// Waiting for the cluster to change.
    pub unschedulable: usize,
}

type Rank = (Reverse<i32>, u64);

/// The scheduling queue. Each pod is in exactly one state: active, backing off, unschedulable or in
/// flight.
#[derive(Debug)]
pub struct Queue {
    entries: HashMap<PodKey, (QueuedPod, QueueState)>,
    active: BTreeMap<Rank, PodKey>,
    back_off: BTreeMap<(Instant, u64), PodKey>,
    /// Grouped by the filters that rejected the pods.
    unschedulable: HashMap<FilterSet, BTreeSet<PodKey>>,
    /// Number of backing-off or unschedulable pods, by class ID.
    refused: HashMap<u32, usize>,
    /// Pods whose requirements changed while in flight. They skip the backoff if the attempt fails.
    stirred: HashSet<PodKey>,
    /// Number of calls to [`Queue::wake`].
    wakes: u64,
    /// For each filter, the value of `wakes` at the last wake that concerned it.
    last_help: HashMap<FilterSet, u64>,
    sequence: u64,
    first: Duration,
    longest: Duration,
}

impl Queue {
    /// Creates a queue whose exponential backoff starts at `first` and is capped at `longest`.
    #[must_use]
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self {
            entries: HashMap::new(),
            active: BTreeMap::new(),
            back_off: BTreeMap::new(),
            unschedulable: HashMap::new(),
            refused: HashMap::new(),
            stirred: HashSet::new(),
            wakes: 0,
            last_help: HashMap::new(),
            sequence: 0,
            first,
            longest,
        }
    }

    /// Number of pending pods, including those in flight.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Counts the pods in each part.
    #[must_use]
    pub fn pending(&self) -> PendingPods {
        PendingPods {
            active: self.active.len(),
            back_off: self.back_off.len(),
            unschedulable: self.unschedulable.values().map(BTreeSet::len).sum(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether a pod is ready for an attempt.
    #[must_use]
    pub fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Whether a queued pod takes precedence over a new pod of this class: an active pod of higher
    /// priority, or a pod of the same class whose last attempt failed.
    #[must_use]
    pub fn comes_before(&self, class: &Class) -> bool {
        let next = self.active.first_key_value().map(|((Reverse(priority), _), _)| *priority);
        next.is_some_and(|next| next > class.needs().priority)
            || self.refused.contains_key(&class.id())
    }

    /// Adds or updates a pending pod. It becomes active if it is new or its requirements changed; a
    /// status change alone does not requeue it.
    pub fn upsert(&mut self, pod: Arc<Pod>, revision: u64, class: Class) {
        let key = PodKey::of(&pod);
        let Some((waiting, place)) = self.entries.get_mut(&key) else {
            let refused_by = FilterSet::default();
            let waiting = QueuedPod { pod, revision, class, attempts: 0, refused_by };
            self.entries.insert(key.clone(), (waiting, QueueState::InFlight(self.wakes)));
            self.activate(&key);
            return;
        };
        waiting.pod = pod;
        waiting.revision = revision;
        if waiting.class == class {
            return;
        }
        let in_flight = matches!(place, QueueState::InFlight(_));
        // Must precede the class change, because `refused` counts the pod under its old class.
        self.leave_state(&key);
        if let Some((waiting, _)) = self.entries.get_mut(&key) {
            waiting.class = class;
            waiting.attempts = 0;
        }
        if in_flight {
            self.stirred.insert(key);
        } else {
            self.activate(&key);
        }
    }

    /// Whether the pod is in flight, or has failed an attempt since its requirements last changed.
    #[must_use]
    pub fn was_tried(&self, key: &PodKey) -> bool {
        self.entries.get(key).is_some_and(|(waiting, place)| {
            waiting.attempts > 0 || matches!(place, QueueState::InFlight(_))
        })
    }

    /// Removes a pod that was deleted or bound.
    pub fn remove(&mut self, key: &PodKey) {
        self.leave_state(key);
        self.entries.remove(key);
        self.stirred.remove(key);
    }

    /// Dequeues the next active pod, by priority and then FIFO. It stays in flight until
    /// [`Queue::failed`], [`Queue::unschedulable`] or [`Queue::remove`].
    ///
    /// # Panics
    /// If the queue's indexes are inconsistent, which is a bug.
    pub fn pop(&mut self) -> Option<(PodKey, QueuedPod)> {
        let (rank, key) = self.active.pop_first()?;
        let state = self.entries.get(&key).map(|(_, place)| *place);
        assert_eq!(state, Some(QueueState::Active(rank)), "dequeued pod {key:?} must be active");
        let (waiting, place) = self.entries.get_mut(&key)?;
        *place = QueueState::InFlight(self.wakes);
        Some((key, waiting.clone()))
    }

    /// Requeues a pod with backoff after a transient error, such as a conflict or a store timeout.
    pub fn failed(&mut self, key: &PodKey, now: Instant) {
        let sequence = self.next_sequence();
        let stirred = self.stirred.remove(key);
        let Some((waiting, QueueState::InFlight(_))) = self.entries.get_mut(key) else { return };
        waiting.attempts = waiting.attempts.saturating_add(1);
        if stirred {
            self.activate(key);
            return;
        }
        let until = now + back_off(self.first, self.longest, waiting.attempts);
        self.enter(key, QueueState::BackOff(until, sequence));
    }

    /// Parks a pod that these filters rejected, until a relevant cluster change.
    pub fn unschedulable(&mut self, key: &PodKey, refused_by: FilterSet, now: Instant) {
        if self.stirred.contains(key) {
            self.failed(key, now);
            return;
        }
        // No filter rejected anything because there are no nodes, so any change should wake the
        // pod.
        let refused_by = if refused_by.is_empty() { FilterSet::all() } else { refused_by };
        let Some((waiting, place)) = self.entries.get_mut(key) else { return };
        let QueueState::InFlight(since) = *place else { return };
        let mut helps = self.last_help.iter();
        if helps.any(|(helped, wake)| *wake > since && helped.meets(refused_by)) {
            // A relevant change happened during the attempt, so the pod has missed its wake-up.
            self.failed(key, now);
            return;
        }
        waiting.attempts = waiting.attempts.saturating_add(1);
        waiting.refused_by = refused_by;
        let until = now + back_off(self.first, self.longest, waiting.attempts);
        self.enter(key, QueueState::Unschedulable(until));
    }

    /// Parks a pod until a volume changes. Waiting for a provisioner is not a failure, so the backoff
    /// does not grow.
    pub fn provisioning(&mut self, key: &PodKey, now: Instant) {
        if let Some((waiting, _)) = self.entries.get_mut(key) {
            waiting.attempts = 0;
        }
        self.unschedulable(key, FilterSet::from([Filter::VolumeBinding]), now);
    }

    /// Requeues the unschedulable pods that were rejected by a filter in `helped` and for which
    /// `worth` returns true. Each pod still waits out its backoff.
    pub fn wake(
        &mut self,
        helped: FilterSet,
        mut worth: impl FnMut(&PodKey, &QueuedPod) -> bool,
        now: Instant,
    ) {
        if helped.is_empty() {
            return;
        }
        self.wakes += 1;
        for filter in helped.each() {
            self.last_help.insert(filter, self.wakes);
        }
        let sets = self.unschedulable.iter().filter(|(set, _)| set.meets(helped));
        let keys = sets.flat_map(|(_, keys)| keys);
        let worth = |key: &&PodKey| self.entries.get(*key).is_some_and(|(w, _)| worth(key, w));
        // Sort by key, so that the queue order does not depend on hash map order.
        let woken: BTreeSet<PodKey> = keys.filter(worth).cloned().collect();
        for key in woken {
            match self.entries.get(&key).map(|(_, place)| *place) {
                Some(QueueState::Unschedulable(until)) if until > now => {
                    self.leave_state(&key);
                    let sequence = self.next_sequence();
                    self.enter(&key, QueueState::BackOff(until, sequence));
                }
                _ => self.activate(&key),
            }
        }
    }

    /// Requeues all unschedulable pods.
    pub fn wake_all(&mut self, now: Instant) {
        self.wake(FilterSet::all(), |_, _| true, now);
    }

    /// Activates the pods whose backoff has expired.
    pub fn tick(&mut self, now: Instant) {
        while let Some((due, key)) = self.back_off.first_key_value() {
            if due.0 > now {
                break;
            }
            let key = key.clone();
            self.activate(&key);
        }
    }

    /// When the next backoff expires.
    #[must_use]
    pub fn next_due(&self) -> Option<Instant> {
        self.back_off.first_key_value().map(|((until, _), _)| *until)
    }

    fn activate(&mut self, key: &PodKey) {
        self.leave_state(key);
        let sequence = self.next_sequence();
        let Some((waiting, _)) = self.entries.get(key) else { return };
        let rank = (Reverse(waiting.class.needs().priority), sequence);
        self.enter(key, QueueState::Active(rank));
    }

    /// Moves an in-flight pod to state `to`; the inverse of [`Self::leave_state`].
    fn enter(&mut self, key: &PodKey, to: QueueState) {
        let Some((waiting, place)) = self.entries.get_mut(key) else { return };
        assert!(
            matches!(*place, QueueState::InFlight(_)),
            "pod {key:?} must leave {place:?} before it enters {to:?}"
        );
        *place = to;
        match to {
            QueueState::Active(rank) => {
                self.active.insert(rank, key.clone());
            }
            QueueState::BackOff(until, sequence) => {
                self.back_off.insert((until, sequence), key.clone());
            }
            QueueState::Unschedulable(_) => {
                self.unschedulable.entry(waiting.refused_by).or_default().insert(key.clone());
            }
            QueueState::InFlight(_) => {}
        }
        if to.is_refused() {
            *self.refused.entry(waiting.class.id()).or_default() += 1;
        }
    }

    /// Takes the pod out of its current state and marks it in flight.
    fn leave_state(&mut self, key: &PodKey) {
        let Some((waiting, place)) = self.entries.get_mut(key) else { return };
        let left = *place;
        if !matches!(left, QueueState::InFlight(_)) {
            *place = QueueState::InFlight(self.wakes);
        }
        if left.is_refused()
            && let Some(count) = self.refused.get_mut(&waiting.class.id())
        {
            *count -= 1;
            if *count == 0 {
                self.refused.remove(&waiting.class.id());
            }
        }
        match left {
            QueueState::Active(rank) => {
                let removed = self.active.remove(&rank);
                assert_eq!(removed.as_ref(), Some(key), "an active pod must be queued at its rank");
            }
            QueueState::BackOff(until, sequence) => {
                let removed = self.back_off.remove(&(until, sequence));
                assert_eq!(
                    removed.as_ref(),
                    Some(key),
                    "a pod in backoff must be in the backoff queue"
                );
            }
            QueueState::Unschedulable(_) => {
                let set = waiting.refused_by;
                let mut removed = false;
                if let Some(keys) = self.unschedulable.get_mut(&set) {
                    removed = keys.remove(key);
                    if keys.is_empty() {
                        self.unschedulable.remove(&set);
                    }
                }
                assert!(removed, "unschedulable pod {key:?} must be listed under {set:?}");
            }
            QueueState::InFlight(_) => {}
        }
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

fn back_off(first: Duration, longest: Duration, attempts: u32) -> Duration {
    Backoff::new(first, longest).delay(attempts.saturating_sub(1))
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
