//! Request counters and concurrency limits: caps the requests and streams in flight, in total and
//! per user.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::auth::{MASTERS, User};
use crate::limits::{MAX_IN_FLIGHT, MAX_STREAMS};

/// Of all places one user may have a quarter, so that others always find some. Administrators and
/// masters may have them all.
pub(crate) const SHARE: usize = 4;
/// Counters for the places of single users. Those whose names meet in one have a share together.
const COUNTERS: usize = 1024;

/// Requests of one sort that are being carried out.
#[derive(Debug)]
struct Gauge {
    all: AtomicUsize,
    most: usize,
    by_user: [AtomicUsize; COUNTERS],
}

impl Gauge {
    fn new(most: usize) -> Self {
        let by_user = std::array::from_fn(|_| AtomicUsize::new(0));
        Self { all: AtomicUsize::new(0), most, by_user }
    }
}

/// Counters of requests.
#[derive(Debug)]
pub struct Metrics {
    /// Requests taken.
    pub requests: AtomicU64,
    /// Requests refused because too many were in flight.
    pub shed: AtomicU64,
    /// Requests answered at once with an error.
    pub failed: AtomicU64,
    unary: Gauge,
    streams: Gauge,
    /// Nobody can choose a name that meets another one's.
    names: RandomState,
}

impl Default for Metrics {
    fn default() -> Self {
        let (requests, shed, failed) = Default::default();
        let (unary, streams) = (Gauge::new(MAX_IN_FLIGHT), Gauge::new(MAX_STREAMS));
        Self { requests, shed, failed, unary, streams, names: RandomState::new() }
    }
}

impl Metrics {
    /// Requests being carried out now, without watches, sessions and logs.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.unary.all.load(Ordering::Relaxed)
    }

    /// Watches, sessions and logs that are open.
    #[must_use]
    pub fn open_streams(&self) -> usize {
        self.streams.all.load(Ordering::Relaxed)
    }

    fn gauge(&self, stream: bool) -> &Gauge {
        if stream { &self.streams } else { &self.unary }
    }

    /// The counter of a user who may have a share only.
    fn counter(&self, user: &User) -> Option<usize> {
        let hash = || self.names.hash_one(&user.name) % COUNTERS as u64;
        (!user.is_in(MASTERS)).then(|| usize::try_from(hash()).unwrap_or(0))
    }
}

/// Counts one request for as long as it lives.
pub(crate) struct Ticket {
    metrics: Arc<Metrics>,
    stream: bool,
    counter: Option<usize>,
}

/// All places are taken, or the user's share of them.
pub(crate) struct Overloaded;

impl Ticket {
    pub(crate) fn take(
        metrics: &Arc<Metrics>,
        stream: bool,
        user: &User,
    ) -> Result<Self, Overloaded> {
        let (gauge, counter) = (metrics.gauge(stream), metrics.counter(user));
        let ticket = Self { metrics: Arc::clone(metrics), stream, counter };
        let before = gauge.all.fetch_add(1, Ordering::Relaxed);
        let own = counter.map(|own| gauge.by_user[own].fetch_add(1, Ordering::Relaxed));
        let free = before < gauge.most && own.is_none_or(|own| own < gauge.most / SHARE);
        // Dropping the ticket takes it off again.
        if free { Ok(ticket) } else { Err(Overloaded) }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let gauge = self.metrics.gauge(self.stream);
        gauge.all.fetch_sub(1, Ordering::Relaxed);
        if let Some(own) = self.counter {
            gauge.by_user[own].fetch_sub(1, Ordering::Relaxed);
        }
    }
}
