//! Polling helper: waits for a condition with a deadline, and names the condition when it times
//! out.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Interval between checks: short compared with any deadline, long compared with a check.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Timeout of one check, so that a hanging check does not silently use up the deadline.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Looks until `check` returns `Ok`, and returns its value and the time that it took. `Err`
/// means "not yet, because …"; the last reason is part of the error after `deadline`.
///
/// # Errors
/// When `deadline` passed.
pub async fn wait_for<T>(
    what: &str,
    deadline: Duration,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<(T, Duration)> {
    let start = Instant::now();
    loop {
        let reason = match tokio::time::timeout(CHECK_TIMEOUT, check()).await {
            Ok(Ok(value)) => return Ok((value, start.elapsed())),
            Ok(Err(reason)) => format!("{reason:#}"),
            Err(_) => format!("the check did not return within {CHECK_TIMEOUT:?}"),
        };
        if start.elapsed() >= deadline {
            bail!("timed out after {deadline:?} waiting for: {what}; last error: {reason}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
#[path = "wait_test.rs"]
mod tests;
