//! Request statistics: throughput, latency and errors per time bucket.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::history::Nanos;

pub const BUCKET_MS: u64 = 100;
const BUCKET: Nanos = BUCKET_MS * 1_000_000;

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// With an answer of the store.
    Answered,
    /// With a definite refusal: no leader, overloaded, …
    Refused,
    /// With "nobody knows".
    Unknown,
}

/// Calls that ended within one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    pub answered: u32,
    pub refused: u32,
    pub unknown: u32,
    /// The slowest answer, in microseconds.
    pub slowest_us: u64,
    /// All answers together, in microseconds.
    pub total_us: u64,
}

#[derive(Debug, Default)]
pub struct Meter {
    buckets: Mutex<Vec<Bucket>>,
}

impl Meter {
    pub fn count(&self, sent: Nanos, ended: Nanos, kind: CallKind) {
        let mut buckets = self.buckets.lock();
        let index = usize::try_from(ended / BUCKET).unwrap_or(0);
        if buckets.len() <= index {
            buckets.resize(index + 1, Bucket::default());
        }
        let bucket = &mut buckets[index];
        match kind {
            CallKind::Answered => {
                let took = ended.saturating_sub(sent) / 1_000;
                bucket.answered += 1;
                bucket.total_us += took;
                bucket.slowest_us = bucket.slowest_us.max(took);
            }
            CallKind::Refused => bucket.refused += 1,
            CallKind::Unknown => bucket.unknown += 1,
        }
    }

    /// All buckets so far, from the beginning of the run.
    #[must_use]
    pub fn buckets(&self) -> Vec<Bucket> {
        self.buckets.lock().clone()
    }

    /// All calls so far.
    #[must_use]
    pub fn totals(&self) -> Bucket {
        Bucket::total(&self.buckets.lock())
    }
}

impl Bucket {
    pub(crate) fn total(buckets: &[Self]) -> Self {
        buckets.iter().copied().fold(Self::default(), Self::and)
    }

    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            answered: self.answered + other.answered,
            refused: self.refused + other.refused,
            unknown: self.unknown + other.unknown,
            slowest_us: self.slowest_us.max(other.slowest_us),
            total_us: self.total_us + other.total_us,
        }
    }
}

/// At most `most` buckets with the same calls, and how long each of them is in milliseconds.
#[must_use]
pub fn coarser(buckets: &[Bucket], most: usize) -> (Vec<Bucket>, u64) {
    let size = buckets.len().div_ceil(most.max(1)).max(1);
    let sums = buckets.chunks(size).map(Bucket::total);
    (sums.collect(), BUCKET_MS * u64::try_from(size).unwrap_or(1))
}

#[cfg(test)]
#[path = "meter_test.rs"]
mod tests;
