//! Outage tracking: decides whether a 503 response carries `Retry-After`.
//!
//! client-go retries ten times on `Retry-After`, and each attempt waits seconds for a leader. That
//! masks an election, but without a quorum it delays the error by 40 s. So the header is dropped
//! once failures have lasted longer than an election.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use quorate_serve::kubernetes_status::{Retryable, StatusError};

/// Clients are asked to retry for this long after the first failed request arrived.
const RETRY_WINDOW: Duration = Duration::from_secs(5);
/// Failures that are further apart belong to different outages.
const MAX_GAP: Duration = Duration::from_secs(60);

/// The current streak of failed requests on this master.
#[derive(Debug, Default)]
pub(crate) struct Outage(Mutex<Option<Failures>>);

#[derive(Clone, Copy, Debug)]
struct Failures {
    /// A change in this index ends the outage: an applied entry proves a quorum, and every new
    /// leader commits one.
    applied_index: u64,
    first: Instant,
    last: Instant,
}

impl Outage {
    /// Replaces a retryable 503 with a non-retryable one once the outage has lasted for
    /// [`RETRY_WINDOW`]. `arrived` is the request's arrival time.
    pub(in crate::rest) fn limit_retries(
        &self,
        response: Response,
        arrived: Instant,
        applied_index: impl FnOnce() -> u64,
    ) -> Response {
        let Some(Retryable(message)) = response.extensions().get::<Retryable>() else {
            return response;
        };
        let lasted = self.record(applied_index(), arrived, Instant::now());
        if lasted < RETRY_WINDOW {
            return response;
        }
        let text = format!(
            "{message}; unavailable for at least {} s: check the masters' quorum with `quorate \
             status`",
            lasted.as_secs()
        );
        StatusError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", text)
            .into_response()
    }

    /// Records a failure, and returns how long the outage has lasted.
    fn record(&self, applied_index: u64, arrived: Instant, now: Instant) -> Duration {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ongoing = failures.filter(|earlier| {
            earlier.applied_index == applied_index && now.duration_since(earlier.last) <= MAX_GAP
        });
        let first = ongoing.map_or(arrived, |earlier| earlier.first);
        *failures = Some(Failures { applied_index, first, last: now });
        // A single slow request is not an outage: it may have been waiting for a webhook.
        if ongoing.is_some() { now.duration_since(first) } else { Duration::ZERO }
    }
}

#[cfg(test)]
#[path = "outage_test.rs"]
mod tests;
