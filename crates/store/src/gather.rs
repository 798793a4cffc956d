//! Request batcher: queues concurrent requests and releases them in batches, with a bounded number
//! of batches in flight. Under load it can linger briefly to fill the next batch.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// When nothing has been sent for so long, those on their way wait for somebody who may have gone:
/// one more is sent, for there may be another now.
pub const STUCK: Duration = Duration::from_millis(100);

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
    Pause(Pause),
    /// Nothing: enough are on their way.
    Nothing,
}

/// A moment for those who were answered to ask again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// How long it lasts at most.
    pub time: Duration,
    number: u64,
}

/// So many who ask at the same time are a crowd.
const CROWD: usize = 4;
/// How long a group waits for it at most.
const PAUSE: Duration = Duration::from_millis(8);

/// A queue whose items leave it in groups, of which only a few are on their way at once. While that
/// many are, what comes gathers for the next one: one is replicated while another is applied, and
/// the busier it is the larger they get.
#[derive(Debug)]
pub struct Gather<T> {
    waiting: VecDeque<(T, usize)>,
    /// How much waits: the sum of the sizes.
    size: usize,
    most: usize,
    /// How much must wait for another group to leave while one is on its way.
    full: usize,
    on_their_way: usize,
    /// When a group was sent last.
    sent: Instant,
    /// How much was answered at once, together with what waited then: the most of late.
    crowd: usize,
    /// How many pauses there were.
    pauses: u64,
    /// How much ends the pause that lasts.
    enough: Option<usize>,
}

impl<T> Gather<T> {
    /// So many groups on their way at once.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self::patient(most, 1)
    }

    /// For groups that cost much, whatever is in them. Many who ask again as soon as they are
    /// answered are a crowd: then only one group is on its way, and another one (of `most`) when so
    /// much waits that it is `full`; and the next one waits until nearly all have asked, instead of
    /// leaving with the fastest. Whoever uses this asks [`next`](Self::next) before each group.
    #[must_use]
    pub fn patient(most: usize, full: usize) -> Self {
        Self {
            waiting: VecDeque::new(),
            size: 0,
            most,
            full,
            on_their_way: 0,
            sent: Instant::now(),
            crowd: 0,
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
        let start =
            self.on_their_way == 0 || (self.on_their_way < self.most && self.is_worth_another());
        self.on_their_way += usize::from(start);
        start
    }

    /// Does what waits deserve a group while another one is on its way?
    fn is_worth_another(&self) -> bool {
        self.crowd < CROWD || self.size >= self.full
    }

    /// To be asked when a group of this size is answered.
    pub fn next(&mut self, answered: usize) -> Next {
        if self.on_their_way > 1 && !self.is_worth_another() {
            self.on_their_way -= 1;
            return Next::Nothing;
        }
        self.crowd = self.crowd.max(answered + self.size);
        let enough = (self.crowd - self.crowd / 10).min(self.full);
        if self.crowd < CROWD || self.size >= enough || self.enough.is_some() {
            return Next::Take;
        }
        self.enough = Some(enough);
        self.pauses += 1;
        // Not to wait has a price, too: a group more, and that is what one takes.
        let time = PAUSE.min(2 * self.sent.elapsed());
        Next::Pause(Pause { time, number: self.pauses })
    }

    /// The time of a pause is up. Says whether the caller has to [`take`](Self::take) the next
    /// group; if not, enough had come before.
    pub fn resume(&mut self, pause: Pause) -> bool {
        let lasts = self.enough.is_some() && self.pauses == pause.number;
        if lasts {
            self.enough = None;
            // Fewer than there were, or slower: after a few pauses nobody waits for them.
            self.crowd -= self.crowd.saturating_sub(self.size).div_ceil(4);
        }
        lasts
    }

    /// The same as [`push`](Self::push) says, because those on their way do not move, after
    /// [`STUCK`].
    pub fn start_another(&mut self) -> bool {
        let stuck = !self.waiting.is_empty() && self.sent.elapsed() >= STUCK;
        if stuck {
            self.on_their_way += 1;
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
            self.on_their_way -= 1;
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
#[path = "gather_test.rs"]
mod tests;
