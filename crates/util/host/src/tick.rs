//! Timers of periodic work, in one phase for the whole process.
//!
//! An idle master spends most of its CPU time on waking up with cold caches. Loops whose periods
//! divide each other wake their thread once, and their calls to a peer share a packet.

use std::time::Duration;

use quorate_process_local::ProcessLocal;
use tokio::time::{Instant, Sleep, sleep_until};

static ORIGIN: ProcessLocal<Instant> = ProcessLocal::new(Instant::now);

/// The next multiple of `period`, which is later than now by at most `period`.
#[must_use]
pub fn next_tick(period: Duration) -> Instant {
    let (origin, now) = (*ORIGIN.get(), Instant::now());
    let passed = (now - origin).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    now + (period - Duration::from_nanos_u128(passed))
}

/// Sleeps until [`next_tick`]. That may be at once, so it is no pause between two attempts.
pub fn tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn loops_that_start_apart_wake_together() {
        let period = Duration::from_secs(1);
        tick(period).await;
        let first = next_tick(period);
        tokio::time::advance(period * 3 / 4).await;
        assert_eq!([next_tick(period), next_tick(period / 2)], [first, first]);
        tick(period).await;
        assert_eq!(next_tick(period), first + period);
    }
}
