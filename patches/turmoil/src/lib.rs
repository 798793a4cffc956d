//! The simulator's wall clock, under the name of the crate that mad-turmoil reads it from.
//!
//! mad-turmoil answers `clock_gettime(CLOCK_REALTIME)` with `turmoil::sim_elapsed()`. turmoil's own
//! starts in 1970, when no certificate is valid, is the same on all hosts, and exists only inside
//! turmoil's scheduler, which cannot freeze a process.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

static MILLIS_SINCE_EPOCH: AtomicU64 = AtomicU64::new(0);

/// Sets the wall clock, in milliseconds since 1970.
pub fn set_wall_clock(millis: u64) {
    MILLIS_SINCE_EPOCH.store(millis, Ordering::Relaxed);
}

/// The wall clock, as the time since 1970.
pub fn sim_elapsed() -> Option<Duration> {
    Some(Duration::from_millis(MILLIS_SINCE_EPOCH.load(Ordering::Relaxed)))
}
