//! Exponential backoff for container restarts, image pulls and sandbox creation.
//!
//! It starts at 1 s and doubles up to 5 minutes. Kubernetes starts at 10 s, but the user of a local
//! cluster waits through every delay, and five attempts in the first 30 s are harmless.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use quorate_net_util::Backoff;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));
/// A container that ran this long has its failure count reset.
const RESET_AFTER: SignedDuration = SignedDuration::from_mins(10);

/// The delay after a failure. `failures` counts the consecutive failures before it, so it is 0 for
/// the first.
#[must_use]
pub fn delay(failures: u32) -> SignedDuration {
    SignedDuration::try_from(BACKOFF.delay(failures)).unwrap_or(SignedDuration::MAX)
}

/// Whether a container that ran from `started` to `ended` ran long enough to reset its backoff.
#[must_use]
pub fn resets_backoff(started: Option<Timestamp>, ended: Timestamp) -> bool {
    started.is_some_and(|started| ended.duration_since(started) >= RESET_AFTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_five_minutes() {
        let seconds: Vec<i64> = (0..12).map(|n| delay(n).as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]);
        assert_eq!(delay(u32::MAX).as_secs(), 300);
    }

    #[test]
    fn ten_minute_run_resets_backoff() {
        let start = Timestamp::UNIX_EPOCH;
        assert!(resets_backoff(Some(start), start + SignedDuration::from_mins(10)));
        assert!(!resets_backoff(Some(start), start + SignedDuration::from_mins(9)));
        assert!(!resets_backoff(None, start));
    }
}
