//! Signal handling. SIGINT, SIGTERM or SIGHUP stops a run early: it shuts down what it started and
//! reports the results so far.

use std::io::Write as _;

use anyhow::{Context as _, Result};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Exit code after a second signal; shells use it for SIGINT.
const FORCED_EXIT_CODE: i32 = 130;

/// Cancelled by the first signal; the second ends the process at once.
pub(crate) fn token() -> Result<CancellationToken> {
    let mut interrupt =
        signal(SignalKind::interrupt()).context("failed to install the SIGINT handler")?;
    let mut terminate =
        signal(SignalKind::terminate()).context("failed to install the SIGTERM handler")?;
    let hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup()));
    let mut hangup = hangup.transpose().context("failed to install the SIGHUP handler")?;
    let token = CancellationToken::new();
    let cancel = token.clone();
    // Task "interrupt": it ends with the process.
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
        }
        cancel.cancel();
        // The terminal may be gone.
        let _ = writeln!(
            std::io::stderr(),
            "\ninterrupted: finishing with the results so far; interrupt again to exit immediately"
        );
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        std::process::exit(FORCED_EXIT_CODE);
    });
    Ok(token)
}

/// Whether this process runs under `nohup`, which a handler would defeat.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|signals| signals & 1 != 0)
}
