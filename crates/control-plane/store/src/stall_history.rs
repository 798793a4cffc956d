//! Stall history for adaptive failure detection. A machine that has just stalled is likely to stall
//! again, so its timeout is raised and then decays.

use std::time::{Duration, Instant};

/// Half-life of a recorded stall's effect on the timeout.
const HALF_LIFE: Duration = Duration::from_secs(120);

/// The longest recent stall. Record only stalls that a longer timeout should have tolerated.
#[derive(Clone, Copy, Debug, Default)]
pub struct StallHistory(Option<(Duration, Instant)>);

impl StallHistory {
    pub fn record(&mut self, stall: Duration, now: Instant) {
        if stall > self.peak(now) {
            self.0 = Some((stall, now));
        }
    }

    /// `base`, or twice the longest recent stall if that is more.
    #[must_use]
    pub fn timeout(&self, base: Duration, now: Instant) -> Duration {
        base.max(self.peak(now).saturating_mul(2))
    }

    fn peak(&self, now: Instant) -> Duration {
        let Some((stall, at)) = self.0 else { return Duration::ZERO };
        let half_lives = now.saturating_duration_since(at).div_duration_f64(HALF_LIFE);
        stall.mul_f64((-half_lives).exp2())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_grows_after_stall_then_decays() {
        let (ms, start) = (Duration::from_millis, Instant::now());
        let mut history = StallHistory::default();
        history.record(ms(100), start);
        assert_eq!(history.timeout(ms(250), start), ms(250));
        history.record(ms(500), start);
        history.record(ms(200), start);
        assert_eq!(history.timeout(ms(250), start), ms(1000));
        assert_eq!(history.timeout(ms(250), start + HALF_LIFE), ms(500));
        assert_eq!(history.timeout(ms(250), start + HALF_LIFE * 3), ms(250));
    }
}
