//! Wall clock access. This is the only code that reads the system time, so that a test can skew the
//! clock of one process; `clippy.toml` disallows every other way.
//!
//! Durations (leases, elections, heartbeats, backoff) are measured with the monotonic
//! [`std::time::Instant`], which is never skewed. The wall clock is for timestamps that people read
//! and for points in time that users specify.

use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_process_local::ProcessLocal;

/// Milliseconds between two reads of the skew file.
const POLL_INTERVAL_MS: u64 = 50;

static SKEW: OnceLock<SkewedClock> = OnceLock::new();

/// Clocks that differ by no more than this agree.
pub const TOLERANCE: Duration = Duration::from_secs(10);

/// A time that a majority of the masters agreed on, and when that was.
static REFERENCE: ProcessLocal<RwLock<Option<(SystemTime, Instant)>>> =
    ProcessLocal::new(RwLock::default);

/// The present: the machine's time, unless that disagrees with the reference.
#[must_use]
pub fn now() -> SystemTime {
    let reference = *REFERENCE.get().read().unwrap_or_else(PoisonError::into_inner);
    checked(machine_time(), reference.and_then(|(time, at)| time.checked_add(at.elapsed())))
}

fn checked(machine: SystemTime, expected: Option<SystemTime>) -> SystemTime {
    let distance = |other| machine.duration_since(other).unwrap_or_else(|behind| behind.duration());
    expected.filter(|expected| distance(*expected) > TOLERANCE).unwrap_or(machine)
}

/// Sets the time that [`now`] checks the machine's clock against. It advances with the monotonic
/// clock, so a jump of the machine's clock has no effect until a new reference confirms it.
pub fn set_reference(reference: Option<(SystemTime, Instant)>) {
    *REFERENCE.get().write().unwrap_or_else(PoisonError::into_inner) = reference;
}

/// What the machine's clock says, right or wrong.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "the one place")]
pub fn machine_time() -> SystemTime {
    let now = SystemTime::now();
    let seconds = SKEW.get().map_or(0, SkewedClock::seconds);
    let offset = Duration::from_secs(seconds.unsigned_abs());
    let skewed = if seconds < 0 { now.checked_sub(offset) } else { now.checked_add(offset) };
    skewed.unwrap_or(now)
}

/// The present, as the time since 1970 (UTC).
#[must_use]
pub fn since_epoch() -> Duration {
    now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Skews this process's clock from now on by the number of seconds in the file at `path`. Creates the
/// file, which tells the chaos harness that the clock can be skewed.
///
/// # Errors
/// When the file cannot be created.
pub fn enable_skew(path: PathBuf) -> std::io::Result<()> {
    std::fs::OpenOptions::new().append(true).create(true).open(&path)?;
    SKEW.get_or_init(|| SkewedClock::from_file(path));
    Ok(())
}

/// A clock offset that is polled from a file.
#[derive(Debug)]
struct SkewedClock {
    path: PathBuf,
    since: Instant,
    /// When to look again, in milliseconds of `since`.
    poll_at: AtomicU64,
    seconds: AtomicI64,
}

impl SkewedClock {
    fn from_file(path: PathBuf) -> Self {
        let (poll_at, seconds) = (AtomicU64::new(0), AtomicI64::new(0));
        Self { path, since: Instant::now(), poll_at, seconds }
    }

    fn seconds(&self) -> i64 {
        let elapsed = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let due = self.poll_at.load(Ordering::Relaxed);
        let next = elapsed.saturating_add(POLL_INTERVAL_MS);
        let mine = |due| {
            self.poll_at.compare_exchange(due, next, Ordering::Relaxed, Ordering::Relaxed).is_ok()
        };
        if elapsed >= due && mine(due) {
            self.poll();
        }
        self.seconds.load(Ordering::Relaxed)
    }

    fn poll(&self) {
        let text = std::fs::read_to_string(&self.path).unwrap_or_default();
        // A file that is being written keeps what was said before.
        let Ok(seconds) = text.trim().parse::<i64>() else { return };
        if self.seconds.swap(seconds, Ordering::Relaxed) != seconds {
            tracing::error!(seconds, "FAULT INJECTION: clock skewed");
        }
    }
}

#[cfg(test)]
#[path = "clock_test.rs"]
mod tests;
