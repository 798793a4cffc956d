//! Polling for a condition whose time is being measured.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

const MIN_PAUSE: Duration = Duration::from_millis(2);

/// Pauses for 1% of the time since `start`, which bounds the error of the measurement without
/// loading a slow system with many requests.
pub async fn pause(start: Instant) {
    tokio::time::sleep(MIN_PAUSE.max(start.elapsed() / 100)).await;
}

/// Waits until `check` returns true. Its errors are retried until `timeout` after `start`.
pub async fn until(
    what: &str,
    start: Instant,
    timeout: Duration,
    check: impl AsyncFn() -> Result<bool>,
) -> Result<()> {
    loop {
        let reason = match check().await {
            Ok(true) => return Ok(()),
            Ok(false) => anyhow!("the condition does not hold"),
            Err(error) => error,
        };
        if start.elapsed() > timeout {
            return Err(reason.context(format!("timed out after {timeout:?} waiting until {what}")));
        }
        pause(start).await;
    }
}
