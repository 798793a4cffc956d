//! Suspicion timeout: how long a leader may be silent before the failure detector suspects it.
//!
//! The timeout grows with the stalls that this master observes, in itself or in the leader, and
//! decays when they stop. Stalls longer than the election timeout are ignored, because no suspicion
//! timeout could cover them.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_store::StallHistory;

#[derive(Debug)]
pub(crate) struct SuspicionTimeout {
    base: Duration,
    limit: Duration,
    history: Mutex<StallHistory>,
}

impl SuspicionTimeout {
    pub(crate) fn new(base: Duration, election_timeout: Duration) -> Self {
        Self { base, limit: election_timeout.max(base), history: Mutex::default() }
    }

    pub(crate) fn current(&self) -> Duration {
        self.history.lock().timeout(self.base, Instant::now()).min(self.limit)
    }

    /// The upper bound of the timeout; longer stalls are ignored.
    pub(crate) fn limit(&self) -> Duration {
        self.limit
    }

    pub(crate) fn record_stall(&self, stall: Duration) {
        if stall <= self.base / 2 || stall > self.limit {
            return;
        }
        let before = self.current();
        self.history.lock().record(stall, Instant::now());
        let timeout = self.current();
        if timeout > before + before / 4 {
            tracing::info!(?stall, ?timeout, "raised the leader suspicion timeout after a stall");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_very_short_and_very_long_stalls() {
        let ms = Duration::from_millis;
        let timeout = SuspicionTimeout::new(ms(250), ms(1000));
        timeout.record_stall(ms(50));
        timeout.record_stall(ms(3000));
        assert_eq!(timeout.current(), ms(250));
        timeout.record_stall(ms(900));
        assert_eq!(timeout.current(), ms(1000));
    }
}
