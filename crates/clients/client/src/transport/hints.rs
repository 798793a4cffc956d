//! What the masters' response headers say about their leader priorities and standbys.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_proto::failover::{PRIORITY_GAP, STANDBYS};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

/// How often calls try to leave a master for one of a higher priority, which may be down.
const FAILBACK_INTERVAL: Duration = Duration::from_secs(10);

/// The latest hints. Masters are identified by their index in the pool.
pub(crate) struct Hints {
    gaps: Vec<AtomicUsize>,
    standbys: AtomicUsize,
    last_failback: Mutex<Option<Instant>>,
}

impl Hints {
    pub(crate) fn new(masters: usize) -> Self {
        let gaps = (0..masters).map(|_| AtomicUsize::new(0)).collect();
        Self { gaps, standbys: AtomicUsize::new(0), last_failback: Mutex::default() }
    }

    pub(crate) fn record(&self, index: usize, headers: &MetadataMap) {
        let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<usize>().ok();
        self.gaps[index].store(number(PRIORITY_GAP).unwrap_or(0), Relaxed);
        self.standbys.store(number(STANDBYS).unwrap_or(0), Relaxed);
    }

    pub(crate) fn standbys(&self) -> usize {
        self.standbys.load(Relaxed)
    }

    fn gap(&self, index: usize) -> usize {
        self.gaps[index].load(Relaxed)
    }

    /// All masters: `first`, then the others by priority, and equal ones in turn.
    pub(crate) fn order(&self, first: usize) -> Vec<usize> {
        let count = self.gaps.len();
        let mut order: Vec<usize> = (first..first + count).map(|index| index % count).collect();
        // Cached, because other calls may change the keys.
        order[1..].sort_by_cached_key(|index| self.gap(*index));
        order
    }

    /// The master with the highest priority, if that is above this one's.
    pub(crate) fn above(&self, index: usize) -> Option<usize> {
        let best = (0..self.gaps.len()).min_by_key(|other| self.gap(*other));
        best.filter(|best| self.gap(*best) < self.gap(index))
    }

    /// The master for the next call, after this one has responded.
    pub(crate) fn next(&self, index: usize) -> usize {
        let Some(better) = self.above(index) else { return index };
        let mut last = self.last_failback.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|at| at.elapsed() < FAILBACK_INTERVAL) {
            return index;
        }
        *last = Some(Instant::now());
        better
    }
}

#[cfg(test)]
#[path = "hints_test.rs"]
mod tests;
