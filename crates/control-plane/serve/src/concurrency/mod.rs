//! Request counters and concurrency limits, with Kubernetes' API priority and fairness.
//!
//! `schemas.rs` assigns a request to a flow and a priority level, `levels.rs` divides the seats
//! among the levels, and `dispatcher.rs` queues requests for them. Streams and exempt requests have
//! plain counters.

mod dispatcher;
mod levels;
mod schemas;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use quorate_metrics::Counter;

use crate::auth::{Attributes, Caller, MASTERS, User};
use crate::limits::{MAX_IN_FLIGHT, MAX_STREAMS};
use dispatcher::{Dispatcher, Flow, Seat};
pub use schemas::{Classifier, Schema};

/// One user may hold a quarter of the seats and of the streams, so that some remain for others.
pub const USER_SHARE_DIVISOR: usize = 4;
/// Stream slots reserved for nodes and `system:masters`.
const RESERVED_STREAMS: usize = MAX_STREAMS / 8;
/// Number of per-user counters and queues. Users whose names hash to one bucket share its limit.
pub const USER_BUCKETS: usize = 1024;
/// Seats taken by a list, or by a watch until its response starts. Other requests take one.
pub const LIST_SEATS: usize = 8;

const GRPC_LIST: &str = "/quorate.v1.Objects/List";
const GRPC_WATCH: &str = "/quorate.v1.Objects/Watch";

/// Request counters and concurrency limit state.
#[derive(Debug)]
pub struct Metrics {
    /// Requests received.
    pub requests: Counter,
    /// Requests rejected because of overload.
    pub shed: Counter,
    /// Requests that failed with an immediate error response.
    pub failed: Counter,
    dispatcher: Arc<Dispatcher>,
    exempt: AtomicUsize,
    streams: AtomicUsize,
    streams_by_user: [AtomicUsize; USER_BUCKETS],
    /// Randomly keyed, so that a client cannot choose a name that collides with another user's.
    names: RandomState,
}

impl Default for Metrics {
    fn default() -> Self {
        let (requests, shed, failed, dispatcher, exempt, streams) = Default::default();
        let streams_by_user = std::array::from_fn(|_| AtomicUsize::new(0));
        let names = RandomState::new();
        Self { requests, shed, failed, dispatcher, exempt, streams, streams_by_user, names }
    }
}

impl Metrics {
    /// Requests currently executing, excluding open watches, sessions and log streams.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.exempt.load(Relaxed) + self.dispatcher.executing()
    }

    /// Requests waiting for a seat.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.dispatcher.queued()
    }

    /// Open watches, sessions and log streams.
    #[must_use]
    pub fn open_streams(&self) -> usize {
        self.streams.load(Relaxed)
    }

    /// The bucket of the user that a request is charged to.
    pub fn bucket_of(&self, caller: &Caller) -> usize {
        self.bucket(charged_user(caller))
    }

    fn bucket(&self, user: &User) -> usize {
        usize::try_from(self.names.hash_one(tenant(user)) % USER_BUCKETS as u64).unwrap_or(0)
    }
}

/// The key for per-user limits. Anyone who can edit a namespace can create any number of service
/// accounts, so those in one namespace share a key. Service accounts in kube-system each have their
/// own.
fn tenant(user: &User) -> &str {
    match (user.service_account(), user.name.rsplit_once(':')) {
        (Some((namespace, _)), Some((prefix, _))) if namespace != "kube-system" => prefix,
        _ => &user.name,
    }
}

/// The user that a request is charged to. Only an administrator's impersonated requests are charged
/// to the impersonated user.
fn charged_user(caller: &Caller) -> &User {
    let user = caller.authenticated_user();
    if user.is_in(MASTERS) { &caller.user } else { user }
}

/// The seats that a request takes; `None` for a session, whose response may legitimately be slow to
/// start.
fn seats(target: &Attributes, stream: bool) -> Option<usize> {
    let is_collection = matches!(target.verb.as_str(), "list" | "watch");
    if is_collection || [GRPC_LIST, GRPC_WATCH].contains(&target.path.as_str()) {
        return Some(LIST_SEATS);
    }
    // Any path below `/api` can be classified as a stream through its query string, so `stream`
    // alone is not enough.
    let is_grpc = !target.path.is_empty() && !target.path.starts_with("/api");
    let is_session = is_grpc
        || ["attach", "exec", "log", "portforward", "proxy"].contains(&target.subresource.as_str());
    (!(stream && is_session)).then_some(1)
}

/// A concurrency limit was reached, or the wait for a seat timed out.
#[derive(Debug)]
pub struct Overloaded;

/// Counts one request against the limits until it is dropped.
pub struct Permit {
    metrics: Arc<Metrics>,
    counted: Counted,
    seat: Option<Seat>,
}

/// The counters that a permit has incremented.
#[derive(Clone, Copy)]
enum Counted {
    Nothing,
    Exempt,
    Stream { bucket: Option<usize> },
}

impl Permit {
    /// Acquires a permit, which is valid once it is [ready](Self::ready). A request without a
    /// FlowSchema is exempt.
    pub fn take(
        metrics: &Arc<Metrics>,
        stream: bool,
        caller: &Caller,
        matched: Option<&(Arc<Schema>, Attributes)>,
    ) -> Result<Self, Overloaded> {
        // On an early return, dropping the permit rolls back the counters.
        let mut permit =
            Self { metrics: Arc::clone(metrics), counted: Counted::Nothing, seat: None };
        let user = charged_user(caller);
        if stream {
            permit.count_stream(user)?;
        }
        if let Some((schema, target)) = matched
            && let Some(limits) = schema.level.limits
        {
            let distinguisher = schema.distinguisher(user, target);
            let share = if distinguisher.is_some() { USER_SHARE_DIVISOR } else { 1 };
            let id = metrics.names.hash_one((&schema.name, distinguisher));
            let flow = Flow { level: Arc::clone(&schema.level.name), id };
            let enqueue =
                |seats| metrics.dispatcher.enqueue(flow, limits, MAX_IN_FLIGHT / share, seats);
            permit.seat = seats(target, stream).map(enqueue).transpose()?;
        } else if !stream {
            permit.counted = Counted::Exempt;
            if metrics.exempt.fetch_add(1, Relaxed) >= MAX_IN_FLIGHT {
                return Err(Overloaded);
            }
        }
        Ok(permit)
    }

    fn count_stream(&mut self, user: &User) -> Result<(), Overloaded> {
        let Metrics { streams, streams_by_user, .. } = &*self.metrics;
        let bucket = (!user.is_in(MASTERS)).then(|| self.metrics.bucket(user));
        self.counted = Counted::Stream { bucket };
        let all = streams.fetch_add(1, Relaxed);
        let own = bucket.map_or(0, |bucket| streams_by_user[bucket].fetch_add(1, Relaxed));
        let reserved = if bucket.is_none() || user.node().is_some() { 0 } else { RESERVED_STREAMS };
        let fits = all < MAX_STREAMS - reserved && own < MAX_STREAMS / USER_SHARE_DIVISOR;
        if fits { Ok(()) } else { Err(Overloaded) }
    }

    /// Waits until the request has its seats.
    pub async fn ready(&mut self) -> Result<(), Overloaded> {
        let Some(seat) = &mut self.seat else { return Ok(()) };
        seat.ready().await?;
        // Without a yield, a request that never blocks would release its seat before the next
        // request is read. A flood of such requests would then bypass fair queuing and pile up in
        // the runtime's run queue, delaying all other tasks.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Releases a stream's seats once its response has started. The stream still counts against the
    /// stream limit.
    pub fn without_seat(mut self) -> Self {
        self.seat = None;
        self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let metrics = &*self.metrics;
        match self.counted {
            Counted::Nothing => {}
            Counted::Exempt => {
                metrics.exempt.fetch_sub(1, Relaxed);
            }
            Counted::Stream { bucket } => {
                metrics.streams.fetch_sub(1, Relaxed);
                if let Some(bucket) = bucket {
                    metrics.streams_by_user[bucket].fetch_sub(1, Relaxed);
                }
            }
        }
    }
}
