//! Request batcher: queues concurrent requests and releases them in batches, with a bounded number
//! of batches in flight. Under load it can linger briefly to fill the next batch.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// If no batch was sent for this long, the batches in flight may be stuck on a dead leader. An
/// extra batch is then sent, in case there is a new leader.
pub const BATCH_STALL_TIMEOUT: Duration = Duration::from_millis(100);

/// Whether a queued item can join the batch being built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    Yes,
    /// Skip this item; later items may still fit.
    No,
    /// The batch is full: skip this item and all later ones.
    Full,
}

/// What the caller must do after a batch completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Call [`take`](Batcher::take) for the next batch.
    Take,
    /// Wait for the linger time, then call [`resume`](Batcher::resume).
    Linger(Linger),
    /// Do nothing: enough batches are in flight.
    Nothing,
}

/// A short wait that lets the callers of the previous batch submit again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linger {
    /// Maximum time to wait.
    pub time: Duration,
    number: u64,
}

/// Concurrent callers at which batches start to linger.
const MIN_CALLERS_TO_LINGER: usize = 4;
const MAX_LINGER: Duration = Duration::from_millis(8);

/// A queue that releases its items in batches, with a limit on batches in flight. While that limit
/// is reached, new items accumulate for the next batch, so batches grow with load.
#[derive(Debug)]
pub struct Batcher<T> {
    waiting: VecDeque<(T, usize)>,
    /// Total size of the queued items.
    size: usize,
    most: usize,
    /// Queued size that justifies another batch while one is in flight.
    full: usize,
    in_flight: usize,
    /// When the last batch was sent.
    sent: Instant,
    /// Recent maximum of a completed batch's size plus the size queued at that time.
    expected_batch: usize,
    /// Number of lingers so far; identifies the current one.
    pauses: u64,
    /// Queued size that ends the current linger. `None` if not lingering.
    enough: Option<usize>,
}

impl<T> Batcher<T> {
    /// Creates a batcher with at most `most` batches in flight.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self::with_linger(most, 1)
    }

    /// Creates a batcher for batches with a high fixed cost. When many callers resubmit as soon as
    /// they get a response, only one batch is in flight, and further ones (up to `most`) start only
    /// once `full` is queued. The next batch lingers until nearly all callers have resubmitted. The
    /// owner must call [`next`](Self::next) before each batch.
    #[must_use]
    pub fn with_linger(most: usize, full: usize) -> Self {
        Self {
            waiting: VecDeque::new(),
            size: 0,
            most,
            full,
            in_flight: 0,
            sent: Instant::now(),
            expected_batch: 0,
            pauses: 0,
            enough: None,
        }
    }

    /// Queues an item. Returns true if a new batch can start; the caller must then call
    /// [`take`](Self::take).
    pub fn push(&mut self, item: T, size: usize) -> bool {
        self.waiting.push_back((item, size));
        self.size += size;
        if self.enough.is_some_and(|enough| self.size >= enough) {
            // The new batch reuses the in-flight slot of the completed one.
            self.enough = None;
            return true;
        }
        let start = self.in_flight == 0 || (self.in_flight < self.most && self.is_worth_another());
        self.in_flight += usize::from(start);
        start
    }

    /// Whether to start another batch while one is in flight.
    fn is_worth_another(&self) -> bool {
        self.expected_batch < MIN_CALLERS_TO_LINGER || self.size >= self.full
    }

    /// Call this when a batch of size `answered` completes.
    pub fn next(&mut self, answered: usize) -> Next {
        if self.in_flight > 1 && !self.is_worth_another() {
            self.in_flight -= 1;
            return Next::Nothing;
        }
        self.expected_batch = self.expected_batch.max(answered + self.size);
        let enough = (self.expected_batch - self.expected_batch / 10).min(self.full);
        if self.expected_batch < MIN_CALLERS_TO_LINGER
            || self.size >= enough
            || self.enough.is_some()
        {
            return Next::Take;
        }
        self.enough = Some(enough);
        self.pauses += 1;
        // Not lingering costs an extra batch, so scale the wait to the last batch's latency.
        let time = MAX_LINGER.min(2 * self.sent.elapsed());
        Next::Linger(Linger { time, number: self.pauses })
    }

    /// Ends a linger that has timed out. Returns true if the caller must [`take`](Self::take) the
    /// next batch, false if a push already ended the linger.
    pub fn resume(&mut self, pause: Linger) -> bool {
        let lasts = self.enough.is_some() && self.pauses == pause.number;
        if lasts {
            self.enough = None;
            // Callers are fewer or slower than expected. Decay the estimate so that lingering soon
            // stops.
            self.expected_batch -= self.expected_batch.saturating_sub(self.size).div_ceil(4);
        }
        lasts
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Allows a batch beyond the limit if none has been sent for `timeout`. The caller then has to
    /// [`take`](Self::take) it.
    pub fn start_another(&mut self, timeout: Duration) -> bool {
        // A linger ends by itself. A batch sent beside it would split the callers that it collects.
        let is_lingering = self.enough.is_some();
        let timeout = if is_lingering { timeout.max(BATCH_STALL_TIMEOUT) } else { timeout };
        let stuck = !self.is_empty() && self.sent.elapsed() >= timeout;
        if stuck {
            self.in_flight += 1;
            self.sent = Instant::now();
        }
        stuck
    }

    /// Builds the next batch from the first item that `is_wanted` and the later items that `fit`.
    /// `fit` is also called for the first item, so that it can count it, but that result is
    /// ignored. If no item is left, releases the in-flight slot and returns `None`.
    pub fn take(
        &mut self,
        is_wanted: impl Fn(&T) -> bool,
        mut fit: impl FnMut(&[T], &T) -> Fit,
    ) -> Option<Vec<T>> {
        let mut group = Vec::new();
        let mut others = VecDeque::new();
        while let Some((next, size)) = self.waiting.pop_front() {
            if !is_wanted(&next) {
                self.size -= size;
                continue;
            }
            match fit(&group, &next) {
                Fit::No if !group.is_empty() => others.push_back((next, size)),
                Fit::Full if !group.is_empty() => {
                    others.push_back((next, size));
                    break;
                }
                _ => {
                    self.size -= size;
                    group.push(next);
                }
            }
        }
        if !others.is_empty() {
            others.append(&mut self.waiting);
            self.waiting = others;
        }
        if group.is_empty() {
            self.in_flight -= 1;
            return None;
        }
        self.sent = Instant::now();
        Some(group)
    }

    /// Removes an item that has not been sent yet.
    pub fn withdraw(&mut self, is_it: impl Fn(&T) -> bool) -> Option<T> {
        let at = self.waiting.iter().position(|(item, _)| is_it(item))?;
        let (item, size) = self.waiting.remove(at)?;
        self.size -= size;
        Some(item)
    }
}

#[cfg(test)]
#[path = "batcher_test.rs"]
mod tests;
