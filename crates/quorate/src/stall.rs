//! Stall detector: logs when the process, or one of its async runtimes, did not run. A leader that stalls
//! for a second loses leadership with neither network nor disk at fault, and its log must say why.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

/// How often the detector wakes up.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Shorter stalls are not logged: less than half of the election timeout.
const THRESHOLD: Duration = Duration::from_millis(400);

/// A thread that does nothing but sleep, for as long as the process lives. What it has missed the
/// machine did not give us.
pub struct Stall {
    missed: Arc<AtomicU64>,
}

impl Stall {
    /// Starts the thread; without it nobody notices when this process stands still.
    pub fn start() -> io::Result<Self> {
        let missed = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&missed);
        thread::Builder::new().name("stall".into()).spawn(move || {
            loop {
                let begin = Instant::now();
                thread::sleep(POLL_INTERVAL);
                let late = begin.elapsed().saturating_sub(POLL_INTERVAL);
                count.fetch_add(millis(late), Relaxed);
                if late > THRESHOLD {
                    let ms = millis(late);
                    tracing::warn!(ms, "process stalled (CPU starvation or suspension)");
                }
            }
        })?;
        Ok(Self { missed })
    }

    /// Starts a task in that runtime that does the same. What the thread has not missed as well is
    /// our own doing: something blocks the runtime.
    pub fn watch(&self, runtime: &Handle, name: &'static str) {
        let missed = Arc::clone(&self.missed);
        // Task "stall": lives as long as the runtime; it has nothing that can fail.
        runtime.spawn(async move {
            loop {
                let (due, before) = (quorate_host::next_tick(POLL_INTERVAL), missed.load(Relaxed));
                tokio::time::sleep_until(due).await;
                // The thread may not have counted yet what both have missed.
                let late = millis(due.elapsed());
                if late <= millis(THRESHOLD) {
                    continue;
                }
                tokio::time::sleep(POLL_INTERVAL * 2).await;
                let ms = late.saturating_sub(missed.load(Relaxed) - before);
                if ms > millis(THRESHOLD) {
                    tracing::warn!(ms, name, "async runtime was blocked; its tasks were delayed");
                }
            }
        });
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
#[path = "stall_test.rs"]
mod tests;
