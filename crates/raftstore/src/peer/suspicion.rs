//! Suspicion timeout: how long a leader may be silent before the failure detector suspects it.
//!
//! It grows with the stalls that this master sees, its own and the leader's, and shrinks again in calm.
//! A stall beyond the election timeout teaches nothing, because no timeout would have bridged it.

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

    /// The longest stall to learn from.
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
    fn only_stalls_that_waiting_can_bridge_raise_it() {
        let ms = Duration::from_millis;
        let timeout = SuspicionTimeout::new(ms(250), ms(1000));
        timeout.record_stall(ms(50));
        timeout.record_stall(ms(3000));
        assert_eq!(timeout.current(), ms(250));
        timeout.record_stall(ms(900));
        assert_eq!(timeout.current(), ms(1000));
    }
}
