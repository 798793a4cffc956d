//! Polling helper: waits for a condition with a deadline, and names the condition when it times
//! out.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Interval between checks: short compared with any deadline, long compared with a check.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Longest pause of [`wait_paced`].
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Timeout of one check, so that a hanging check does not silently use up the deadline.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Looks until `check` returns `Ok`, and returns its value and the time that it took. `Err`
/// means "not yet, because …"; the last reason is part of the error after `deadline`.
pub fn wait_for<T>(
    what: &str,
    deadline: Duration,
    check: impl AsyncFnMut() -> Result<T>,
) -> impl Future<Output = Result<(T, Duration)>> {
    wait_paced(what, deadline, 0, check)
}

/// Like [`wait_for`], but pauses `factor` times as long as a check took, within limits. Checks that
/// start processes would otherwise take the CPU from the cluster that they wait for.
pub(crate) async fn wait_paced<T>(
    what: &str,
    deadline: Duration,
    factor: u32,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<(T, Duration)> {
    let start = Instant::now();
    loop {
        let began = Instant::now();
        let reason = match tokio::time::timeout(CHECK_TIMEOUT, check()).await {
            Ok(Ok(value)) => return Ok((value, start.elapsed())),
            Ok(Err(reason)) => format!("{reason:#}"),
            Err(_) => format!("the check did not return within {CHECK_TIMEOUT:?}"),
        };
        if start.elapsed() >= deadline {
            bail!("timed out after {deadline:?} waiting for: {what}; last error: {reason}");
        }
        tokio::time::sleep((began.elapsed() * factor).clamp(POLL_INTERVAL, MAX_PAUSE)).await;
    }
}

#[cfg(test)]
#[path = "wait_test.rs"]
mod tests;
