use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;

use super::*;

/// What this thread logs goes to the file, as long as the guard lives.
fn capture_log() -> (NamedTempFile, DefaultGuard) {
    let log = NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
    (log, tracing::subscriber::set_default(subscriber))
}

fn text(log: &NamedTempFile) -> String {
    std::fs::read_to_string(log).unwrap()
}

const BLOCKED: &str = "async runtime was blocked";

/// Blocks the runtime; `stood_still`: the thread of `stall` did not run either. Returns when the
/// task has judged that, which takes it twice [`POLL_INTERVAL`].
async fn block(stall: &Stall, stood_still: bool) {
    tokio::time::sleep(POLL_INTERVAL / 2).await;
    thread::sleep(Duration::from_millis(1_500));
    if stood_still {
        // More than that: this machine may have been busy, too.
        stall.missed.fetch_add(60_000, Relaxed);
    }
    tokio::time::sleep(POLL_INTERVAL * 4).await;
}

/// In a runtime of one thread, which is the one that writes into the log.
#[tokio::test]
async fn a_blocked_runtime_is_told() {
    let (log, _guard) = capture_log();
    let stall = Stall::start().unwrap();
    stall.watch(&Handle::current(), "test");
    let begin = Instant::now();
    // Again and again: a thread that was late by chance at that moment has missed it as well.
    while !text(&log).contains(BLOCKED) {
        assert!(begin.elapsed() < Duration::from_secs(20), "nothing is said: {}", text(&log));
        block(&stall, false).await;
    }
}

#[tokio::test]
async fn a_machine_that_does_not_run_us_is_not_taken_for_a_blocked_runtime() {
    let (log, _guard) = capture_log();
    let stall = Stall { missed: Arc::default() };
    stall.watch(&Handle::current(), "test");
    block(&stall, true).await;
    let text = text(&log);
    assert!(!text.contains(BLOCKED), "{text}");
}
