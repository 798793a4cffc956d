//! Request limits: size, deadline and concurrency, and the connection limit.

use std::time::Duration;

use futures::TryFutureExt as _;
use nix::sys::resource::{Resource, getrlimit};
use quorate_registry::Registry;
use tonic::{Code, Status, metadata::MetadataMap};

use crate::error::status;

/// Maximum request size. The store's limit is 1.5 MiB; the headroom lets a slightly oversized
/// request get a clear error.
pub const MAX_REQUEST_BYTES: usize = 2 << 20;
/// Timeout for every request except watches, sessions and log streams. A shorter client deadline
/// takes precedence.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Replaces [`REQUEST_TIMEOUT`] for requests that go through admission while webhooks are
/// configured: one webhook call may take 30 seconds, and its failure policy applies only
/// afterwards.
const WEBHOOK_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Seats that the priority levels share, and also the limit of exempt requests in flight.
pub const MAX_IN_FLIGHT: usize = 1024;
/// How long a request waits for a seat.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum concurrent watches, sessions and log streams.
pub const MAX_STREAMS: usize = 16 * 1024;

/// Maximum concurrent exec, attach and port-forward sessions over HTTP, including proxied requests.
pub const MAX_SESSIONS: usize = 1024;
/// Maximum concurrent links of resumable streams. Each log, exec, attach and forwarded connection
/// uses one.
pub const MAX_LINKS: usize = 4096;
/// Maximum open connections, if the file descriptor limit allows that many.
const MAX_CONNECTIONS: usize = 16 * 1024;
/// File descriptors kept for the store (which cannot run without them), peer connections and
/// upgraded connections.
const RESERVED_FDS: usize = 2 * 1024;
/// Assumed `RLIMIT_NOFILE` if it cannot be read.
const DEFAULT_FD_LIMIT: u64 = 1024;

/// The connection limit, derived from `RLIMIT_NOFILE`.
pub fn max_connections() -> usize {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(DEFAULT_FD_LIMIT, |(soft, _)| soft);
    connections_among(usize::try_from(files).unwrap_or(usize::MAX))
}

/// The connection limit for `files` file descriptors. If there are few, connections get half of
/// them.
fn connections_among(files: usize) -> usize {
    (files - RESERVED_FDS.min(files / 2)).min(MAX_CONNECTIONS)
}

/// The timeout of a request that goes through admission.
pub fn admission_timeout(registry: &Registry) -> Duration {
    if registry.has_webhooks() { WEBHOOK_REQUEST_TIMEOUT } else { REQUEST_TIMEOUT }
}

/// The side effect that a timed-out request may have had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The request changed nothing.
    Read,
    /// The write may or may not take effect.
    Write,
}

/// Runs `work` under the request's deadline. On timeout, returns `Err` with the time limit. Not an
/// `async fn`, whose future would store `work` twice.
pub fn deadline<T>(
    metadata: &MetadataMap,
    work: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Duration>> {
    deadline_at_most(metadata, REQUEST_TIMEOUT, work)
}

fn deadline_at_most<T>(
    metadata: &MetadataMap,
    longest: Duration,
    work: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Duration>> {
    let limit = client_timeout(metadata).map_or(longest, |t| t.min(longest));
    tokio::time::timeout(limit, work).map_err(move |_| limit)
}

/// Like [`deadline`], but converts a timeout to a gRPC status.
pub fn within<T>(
    metadata: &MetadataMap,
    effect: Effect,
    work: impl Future<Output = Result<T, Status>>,
) -> impl Future<Output = Result<T, Status>> {
    within_limit(metadata, REQUEST_TIMEOUT, effect, work)
}

/// Like [`within`], with `longest` in place of [`REQUEST_TIMEOUT`].
pub async fn within_limit<T>(
    metadata: &MetadataMap,
    longest: Duration,
    effect: Effect,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    deadline_at_most(metadata, longest, work).await.unwrap_or_else(|limit| {
        Err(match effect {
            Effect::Read => status(
                Code::DeadlineExceeded,
                "Timeout",
                format!("request timed out after {limit:?}"),
            ),
            Effect::Write => status(
                Code::Unknown,
                "OutcomeUnknown",
                format!("request timed out after {limit:?}; the write may or may not take effect"),
            ),
        })
    })
}

/// Parses the `grpc-timeout` header: up to eight digits and a unit.
fn client_timeout(metadata: &MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let value: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(value.checked_mul(3600)?),
        "M" => Duration::from_secs(value.checked_mul(60)?),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    })
}

#[cfg(test)]
#[path = "limits_test.rs"]
mod tests;
