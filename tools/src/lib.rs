//! Utilities shared by the demo and the benchmarks.

pub mod callgrind;
pub mod comparison;
pub mod driver;
pub mod hardware;
pub mod masters;
pub mod processes;
pub mod report;
pub mod tls;

use anyhow::{Context as _, Result, anyhow};
use tokio::signal::unix::{SignalKind, signal};

/// Runs `work`, and drops it on SIGINT or SIGTERM, so that its cluster is still removed.
///
/// # Errors
/// When `work` fails or is interrupted.
pub async fn until_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("failed to listen for SIGTERM")?;
    let name = tokio::select! {
        result = work => return result,
        _ = interrupt.recv() => "SIGINT",
        _ = terminate.recv() => "SIGTERM",
    };
    Err(anyhow!("interrupted by {name}; everything was cleaned up"))
}
