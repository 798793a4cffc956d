//! Request batcher: queues concurrent requests and releases them in batches, with a bounded number
//! of batches in flight. Under load it can linger briefly to fill the next batch.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// If no batch was sent for this long, those in flight may be waiting for a dead leader. One more
/// is then sent, because there may be a new leader.
pub const BATCH_STALL_TIMEOUT: Duration = Duration::from_millis(100);

/// May what waits travel with those before it?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// Yes.
    Yes,
    /// Not with these; those behind it may.
    No,
    /// Not with these, nor may any behind it: enough have been found.
    Full,
}

/// What to do when a group is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// [`take`](Gather::take) the next group.
    Take,
    /// [`resume`](Gather::resume) when the time of the pause is up.
    Linger(Linger),
    /// Nothing: enough are on their way.
    Nothing,
}

/// A short wait that lets the callers of the previous batch submit again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linger {
    /// How long it lasts at most.
    pub time: Duration,
    number: u64,
}

/// Concurrent callers at which batches start to linger.
const MIN_CALLERS_TO_LINGER: usize = 4;
/// Longest time that a batch lingers.
const MAX_LINGER: Duration = Duration::from_millis(8);

/// A queue that releases its items in batches, with a limit on batches in flight. While that limit
/// is reached, new items accumulate for the next batch, so batches grow with load.
#[derive(Debug)]
pub struct Batcher<T> {
    waiting: VecDeque<(T, usize)>,
    /// How much waits: the sum of the sizes.
    size: usize,
    most: usize,
    /// How much must wait for another group to leave while one is on its way.
    full: usize,
    in_flight: usize,
    /// When a group was sent last.
    sent: Instant,
    /// Recent maximum of the items answered at once plus those that were waiting then.
    expected_batch: usize,
    /// How many pauses there were.
    pauses: u64,
    /// How much ends the pause that lasts.
    enough: Option<usize>,
}

impl<T> Batcher<T> {
    /// So many groups on their way at once.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self::with_linger(most, 1)
    }

    /// For batches with a high fixed cost. When many callers resubmit as soon as they are answered,
    /// only one batch is in flight, and another (up to `most`) only once it is `full`. The next
    /// batch lingers until nearly all callers are back, instead of leaving with the fastest. The
    /// user must call [`next`](Self::next) before each batch.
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

    /// Adds an item of this size. Says whether one more group may be on its way; then the caller
    /// has to [`take`](Self::take) it.
    pub fn push(&mut self, item: T, size: usize) -> bool {
        self.waiting.push_back((item, size));
        self.size += size;
        if self.enough.is_some_and(|enough| self.size >= enough) {
            // The place on the way is that of the group that was answered.
            self.enough = None;
            return true;
        }
        let start = self.in_flight == 0 || (self.in_flight < self.most && self.is_worth_another());
        self.in_flight += usize::from(start);
        start
    }

    /// Does what waits deserve a group while another one is on its way?
    fn is_worth_another(&self) -> bool {
        self.expected_batch < MIN_CALLERS_TO_LINGER || self.size >= self.full
    }

    /// To be asked when a group of this size is answered.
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
        // Not to wait has a price, too: a group more, and that is what one takes.
        let time = MAX_LINGER.min(2 * self.sent.elapsed());
        Next::Linger(Linger { time, number: self.pauses })
    }

    /// The time of a pause is up. Says whether the caller has to [`take`](Self::take) the next
    /// group; if not, enough had come before.
    pub fn resume(&mut self, pause: Linger) -> bool {
        let lasts = self.enough.is_some() && self.pauses == pause.number;
        if lasts {
            self.enough = None;
            // Fewer than there were, or slower: after a few pauses nobody waits for them.
            self.expected_batch -= self.expected_batch.saturating_sub(self.size).div_ceil(4);
        }
        lasts
    }

    /// Whether no item is queued.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Allows a batch beyond the limit if none has been sent for `timeout`. The caller then has to
    /// [`take`](Self::take) it.
    pub fn start_another(&mut self, timeout: Duration) -> bool {
        let stuck = !self.is_empty() && self.sent.elapsed() >= timeout;
        if stuck {
            self.in_flight += 1;
            self.sent = Instant::now();
        }
        stuck
    }

    /// The next group: the first item that somebody still waits for, and those that `fit` to what
    /// the group has already. (The first is asked about too, so that all can be counted; whatever
    /// the answer is, it goes.) `None`, and one less on its way, when there is none.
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

    /// Takes an item out again that has not been sent.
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
