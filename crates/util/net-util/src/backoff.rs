//! Exponential backoff.

use std::time::Duration;

/// Delays that double from an initial one up to a maximum. Callers add jitter if they need it.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, failures: 0 }
    }

    /// The delay after a failure that follows `earlier_failures` others, for callers that keep the
    /// count themselves.
    #[must_use]
    pub fn delay(&self, earlier_failures: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(self.max)
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Skips to the maximum, after a failure that a quick retry cannot fix.
    pub fn saturate(&mut self) {
        self.failures = u32::MAX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_maximum_until_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(150));
        let delays = [(); 5].map(|()| backoff.next_delay().as_millis());
        assert_eq!(delays, [25, 50, 100, 150, 150]);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_millis(), 25);
        backoff.saturate();
        assert_eq!([(); 2].map(|()| backoff.next_delay().as_millis()), [150, 150]);
    }
}
