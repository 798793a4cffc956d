//! Signal handling: turns SIGTERM and SIGINT into a graceful shutdown.

use std::io;

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// A token that is cancelled by the first SIGTERM or SIGINT. A second signal ends the process
/// at once, so that a hanging shutdown can always be cut short. The first one also calls `stopping`.
///
/// # Errors
/// When the handlers cannot be installed.
pub fn on_signal(stopping: fn()) -> io::Result<CancellationToken> {
    let failed = |error| io::Error::other(format!("failed to handle signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let token = CancellationToken::new();
    let cancel = token.clone();
    // Task "signals": lives as long as the process; it has nothing that can fail.
    tokio::spawn(async move {
        let mut next = async || {
            tokio::select! {
                _ = terminate.recv() => "SIGTERM",
                _ = interrupt.recv() => "SIGINT",
            }
        };
        let signal = next().await;
        tracing::info!(signal, "shutting down");
        stopping();
        cancel.cancel();
        let signal = next().await;
        tracing::warn!(signal, "received a second signal; exiting immediately");
        std::process::exit(130);
    });
    Ok(token)
}
