//! Background tasks: the backup schedule, and the leader's uploads.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_net_util::Backoff;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Backups, name};

/// A master without a recent backup makes one this long after it starts.
const FIRST_DELAY: Duration = Duration::from_secs(60);
/// Delay after a failure. It doubles with each further one.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(15);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1_800);
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Backups {
    /// Makes scheduled backups and uploads them until cancelled. Failures are logged, reported in
    /// the master's status, and retried.
    pub(super) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let (local, uploads) = (Box::pin(self.run_schedule()), Box::pin(self.run_uploads()));
        cancel.run_until_cancelled(futures::future::join(local, uploads)).await;
    }

    /// Age of the newest local backup. `None` without one, or if it is dated in the future.
    pub(super) fn age(&self) -> Option<Duration> {
        let time = self.local.lock().newest.as_ref()?.time;
        u64::try_from(name::now().as_second() - time.as_second()).ok().map(Duration::from_secs)
    }

    async fn run_schedule(&self) {
        let interval = self.options.interval;
        if interval.is_zero() {
            return;
        }
        let (mut delay, mut failures) = (first_delay(interval, self.age()), 0);
        loop {
            wait(delay, name::now).await;
            let started = tokio::time::Instant::now();
            if self.back_up("scheduled").await.is_ok() {
                failures = 0;
                // Backups that take longer than the interval must not run back to back.
                delay = interval.saturating_sub(started.elapsed()).max(interval / 2);
            } else {
                delay = retry_delay(interval, failures);
                failures += 1;
            }
        }
    }

    /// A new leader also uploads, so that no change of leader causes a backup to be skipped.
    async fn run_uploads(&self) {
        let mut configured = self.configured.subscribe();
        loop {
            // A new destination does not wait for an upload to the old one. The sender is in `self`.
            tokio::select! {
                () = self.keep_uploading() => {}
                _ = configured.changed() => {}
            }
        }
    }

    async fn keep_uploading(&self) {
        let (mut leadership, mut failures) = (self.store.leadership(), 0);
        loop {
            let has_failed = self.upload_newest().await.is_err();
            let delay = retry_delay(self.options.interval, failures);
            failures = if has_failed { failures + 1 } else { 0 };
            tokio::select! {
                () = sleep(delay), if has_failed => {}
                () = self.created.notified(), if !has_failed => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }
}

/// Waits until `delay` has passed by either clock: the monotonic one stops while the machine is
/// suspended, and the wall clock can be set back.
async fn wait(delay: Duration, now: impl Fn() -> Timestamp) {
    let start = now();
    let by_wall_clock = async move {
        while Duration::try_from(now().duration_since(start)).unwrap_or_default() < delay {
            sleep(CLOCK_CHECK_INTERVAL).await;
        }
    };
    let _ = timeout(delay, by_wall_clock).await;
}

fn first_delay(interval: Duration, age: Option<Duration>) -> Duration {
    let due = age.map_or(Duration::ZERO, |age| interval.saturating_sub(age));
    due.max(FIRST_DELAY.min(interval))
}

fn retry_delay(interval: Duration, earlier_failures: u32) -> Duration {
    let limit = if interval.is_zero() { MAX_RETRY_DELAY } else { interval.min(MAX_RETRY_DELAY) };
    Backoff::new(MIN_RETRY_DELAY, limit).delay(earlier_failures)
}

#[cfg(test)]
#[path = "schedule_test.rs"]
mod tests;
