//! Request counters and concurrency limits: caps the requests and streams in flight, in total and
//! per user.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_metrics::Counter;

use crate::auth::{MASTERS, User};
use crate::limits::{MAX_IN_FLIGHT, MAX_STREAMS};
use crate::middleware::RequestMetrics;

/// One user may hold a quarter of the permits, so that some remain for others. `system:masters` is
/// exempt.
pub(crate) const USER_SHARE_DIVISOR: usize = 4;
/// Number of per-user counters. Users whose names hash to one bucket share its limit.
const USER_BUCKETS: usize = 1024;

/// Requests of one class (unary or streaming) that are in flight.
#[derive(Debug)]
struct InFlight {
    all: AtomicUsize,
    most: usize,
    by_user: [AtomicUsize; USER_BUCKETS],
}

impl InFlight {
    fn new(most: usize) -> Self {
        let by_user = std::array::from_fn(|_| AtomicUsize::new(0));
        Self { all: AtomicUsize::new(0), most, by_user }
    }
}

/// Counters of requests.
#[derive(Debug)]
pub struct Metrics {
    /// Requests taken.
    pub requests: Counter,
    /// Requests refused because too many were in flight.
    pub shed: Counter,
    /// Requests answered at once with an error.
    pub failed: Counter,
    /// Codes and latency, by route and method.
    pub(crate) by_route: Arc<RequestMetrics>,
    unary: InFlight,
    streams: InFlight,
    /// Nobody can choose a name that meets another one's.
    names: RandomState,
}

impl Default for Metrics {
    fn default() -> Self {
        let (requests, shed, failed, by_route) = Default::default();
        let (unary, streams) = (InFlight::new(MAX_IN_FLIGHT), InFlight::new(MAX_STREAMS));
        Self { requests, shed, failed, by_route, unary, streams, names: RandomState::new() }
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

    fn gauge(&self, stream: bool) -> &InFlight {
        if stream { &self.streams } else { &self.unary }
    }

    /// The counter of a user who may have a share only.
    fn counter(&self, user: &User) -> Option<usize> {
        let hash = || self.names.hash_one(&user.name) % USER_BUCKETS as u64;
        (!user.is_in(MASTERS)).then(|| usize::try_from(hash()).unwrap_or(0))
    }
}

/// Counts one request against the limits until it is dropped.
pub(crate) struct Permit {
    metrics: Arc<Metrics>,
    stream: bool,
    counter: Option<usize>,
}

/// The overall limit, or the user's share of it, is reached.
pub(crate) struct Overloaded;

impl Permit {
    pub(crate) fn take(
        metrics: &Arc<Metrics>,
        stream: bool,
        user: &User,
    ) -> Result<Self, Overloaded> {
        let (gauge, counter) = (metrics.gauge(stream), metrics.counter(user));
        let permit = Self { metrics: Arc::clone(metrics), stream, counter };
        let before = gauge.all.fetch_add(1, Ordering::Relaxed);
        let own = counter.map(|own| gauge.by_user[own].fetch_add(1, Ordering::Relaxed));
        let free =
            before < gauge.most && own.is_none_or(|own| own < gauge.most / USER_SHARE_DIVISOR);
        // Dropping the permit undoes both increments.
        if free { Ok(permit) } else { Err(Overloaded) }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let gauge = self.metrics.gauge(self.stream);
        gauge.all.fetch_sub(1, Ordering::Relaxed);
        if let Some(own) = self.counter {
            gauge.by_user[own].fetch_sub(1, Ordering::Relaxed);
        }
    }
}
