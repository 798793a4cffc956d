//! Fair queuing of requests for seats (units of concurrency). Each flow has its own queue, and a
//! priority level serves its flows round-robin. A lendable seat goes to the waiting level with the
//! lowest utilization of its share.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Overloaded;
use super::levels::Limits;
use crate::limits::QUEUE_TIMEOUT;

#[derive(Debug)]
pub(super) struct Flow {
    pub level: Arc<str>,
    pub id: u64,
}

/// Allocates one master's seats to requests.
#[derive(Debug, Default)]
pub(super) struct Dispatcher {
    state: Mutex<State>,
    /// Copies of the totals, for lock-free reads.
    executing: AtomicUsize,
    queued: AtomicUsize,
}

/// Levels and flows exist only while they have requests, and each new request carries the current
/// limits. Configuration changes therefore need no separate handling.
#[derive(Debug, Default)]
struct State {
    levels: BTreeMap<Arc<str>, LevelState>,
    lendable: usize,
    last_ticket: u64,
}

#[derive(Debug, Default)]
struct LevelState {
    limits: Limits,
    seats: usize,
    executing: usize,
    queued: usize,
    flows: HashMap<u64, FlowState>,
    /// The flows with queued requests, in round-robin order.
    turns: VecDeque<u64>,
}

#[derive(Debug, Default)]
struct FlowState {
    seats: usize,
    max_seats: usize,
    /// Keyed by ticket number, which gives FIFO order.
    queue: BTreeMap<u64, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    seats: usize,
    start: oneshot::Sender<()>,
}

/// Guard that holds a request's queue position, and then its seats, until dropped.
pub(super) struct Seat {
    dispatcher: Arc<Dispatcher>,
    flow: Flow,
    ticket: u64,
    seats: usize,
    /// `None` if the request did not have to wait.
    started: Option<oneshot::Receiver<()>>,
}

impl Dispatcher {
    pub fn executing(&self) -> usize {
        self.executing.load(Relaxed)
    }

    pub fn queued(&self) -> usize {
        self.queued.load(Relaxed)
    }

    /// Queues a request that needs `seats`. Its flow may hold at most `max_seats` at once.
    ///
    /// # Errors
    /// If the request cannot start immediately and the queue is full.
    pub fn enqueue(
        self: &Arc<Self>,
        flow: Flow,
        limits: Limits,
        max_seats: usize,
        seats: usize,
    ) -> Result<Seat, Overloaded> {
        // Cap the cost so that a small level can still serve a list. The minimum of one keeps a
        // level with no seats from serving anything.
        let seats = seats.min(limits.max).max(1);
        let (start, mut started) = oneshot::channel();
        let mut state = self.state.lock();
        state.lendable = limits.lendable;
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        let level = state.levels.entry(Arc::clone(&flow.level)).or_default();
        level.limits = limits;
        let has_room = level.push(flow.id, max_seats, ticket, Waiter { seats, start });
        self.dispatch(&mut state);
        drop(state);
        let started = started.try_recv().is_err().then_some(started);
        let seat = Seat { dispatcher: Arc::clone(self), flow, ticket, seats, started };
        if has_room || seat.started.is_none() { Ok(seat) } else { Err(Overloaded) }
    }

    /// Starts every queued request for which seats are available.
    fn dispatch(&self, state: &mut State) {
        let borrowed: usize = state.levels.values().map(|level| level.borrowed(0)).sum();
        let mut lendable = state.lendable.saturating_sub(borrowed);
        let mut waiting: Vec<_> = state.levels.values_mut().filter(|it| it.queued > 0).collect();
        waiting.sort_by_key(|level| level.seats * 1000 / level.limits.nominal.max(1));
        for level in waiting {
            level.dispatch(&mut lendable);
        }
        self.executing.store(state.levels.values().map(|level| level.executing).sum(), Relaxed);
        self.queued.store(state.levels.values().map(|level| level.queued).sum(), Relaxed);
    }
}

impl LevelState {
    /// The number of lendable seats this level would hold after taking `more` seats.
    fn borrowed(&self, more: usize) -> usize {
        (self.seats + more).saturating_sub(self.limits.reserved)
    }

    /// Queues a request, and returns whether the queues are still within their limits.
    fn push(&mut self, id: u64, max_seats: usize, ticket: u64, waiter: Waiter) -> bool {
        let flow = self.flows.entry(id).or_default();
        flow.max_seats = max_seats;
        if flow.queue.is_empty() {
            self.turns.push_back(id);
        }
        flow.queue.insert(ticket, waiter);
        self.queued += 1;
        flow.queue.len() <= self.limits.queues.flow && self.queued <= self.limits.queues.level
    }

    /// The seats needed by the flow's next request; `None` if they would exceed the flow's limit.
    fn next_seats(&self, id: u64) -> Option<usize> {
        let flow = self.flows.get(&id)?;
        let seats = flow.queue.values().next()?.seats;
        (flow.seats + seats <= flow.max_seats).then_some(seats)
    }

    fn dispatch(&mut self, lendable: &mut usize) {
        // Only a few flows can be at their limit, so the search is short.
        while let Some((turn, seats)) =
            (0..).zip(&self.turns).find_map(|(turn, id)| Some((turn, self.next_seats(*id)?)))
        {
            if self.seats + seats > self.limits.max {
                return;
            }
            let borrows = self.borrowed(seats) - self.borrowed(0);
            let Some(left) = lendable.checked_sub(borrows) else {
                // Hold the remaining lendable seats for this request, or smaller requests would
                // starve it.
                *lendable = 0;
                return;
            };
            *lendable = left;
            self.start(turn);
        }
    }

    /// Starts the next request of the flow at index `turn` in `turns`.
    fn start(&mut self, turn: usize) -> Option<()> {
        let id = self.turns.remove(turn)?;
        let flow = self.flows.get_mut(&id)?;
        let (_, waiter) = flow.queue.pop_first()?;
        if !flow.queue.is_empty() {
            self.turns.push_back(id);
        }
        flow.seats += waiter.seats;
        self.seats += waiter.seats;
        self.queued -= 1;
        self.executing += 1;
        // If the request was just cancelled, dropping its `Seat` releases the seats.
        waiter.start.send(()).ok()
    }

    /// Removes a queued or executing request.
    fn remove(&mut self, id: u64, ticket: u64, seats: usize) {
        let Some(flow) = self.flows.get_mut(&id) else { return };
        if flow.queue.remove(&ticket).is_none() {
            flow.seats -= seats;
            self.seats -= seats;
            self.executing -= 1;
        } else {
            self.queued -= 1;
            if flow.queue.is_empty() {
                self.turns.retain(|other| *other != id);
            }
        }
        if flow.seats == 0 && flow.queue.is_empty() {
            self.flows.remove(&id);
        }
    }
}

impl Seat {
    /// Waits until the request has its seats.
    ///
    /// # Errors
    /// If the wait exceeds [`QUEUE_TIMEOUT`].
    pub async fn ready(&mut self) -> Result<(), Overloaded> {
        let Some(started) = self.started.take() else { return Ok(()) };
        let started = tokio::time::timeout(QUEUE_TIMEOUT, started).await;
        started.ok().and_then(Result::ok).ok_or(Overloaded)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut state = self.dispatcher.state.lock();
        if let Some(level) = state.levels.get_mut(&self.flow.level) {
            level.remove(self.flow.id, self.ticket, self.seats);
            if level.flows.is_empty() {
                state.levels.remove(&self.flow.level);
            }
        }
        self.dispatcher.dispatch(&mut state);
    }
}

#[cfg(test)]
#[path = "dispatcher_test.rs"]
mod tests;
