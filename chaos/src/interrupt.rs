//! Signal handling. SIGINT or SIGTERM stops a run early: it shuts down what it started and reports
//! the results so far.

use anyhow::{Context as _, Result};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Exit code after a second signal; shells use it for SIGINT.
const FORCED_EXIT_CODE: i32 = 130;

/// Cancelled by the first signal; the second ends the process at once.
///
/// # Errors
/// When no handler can be set.
pub(crate) fn token() -> Result<CancellationToken> {
    let mut interrupt =
        signal(SignalKind::interrupt()).context("failed to install the SIGINT handler")?;
    let mut terminate =
        signal(SignalKind::terminate()).context("failed to install the SIGTERM handler")?;
    let token = CancellationToken::new();
    let cancel = token.clone();
    // Task "interrupt": it ends with the process.
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        eprintln!(
            "\ninterrupted: finishing with the results so far; interrupt again to exit immediately"
        );
        cancel.cancel();
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        std::process::exit(FORCED_EXIT_CODE);
    });
    Ok(token)
}
