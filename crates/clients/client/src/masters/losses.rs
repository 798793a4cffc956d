//! Failure detector: decides when a master's connections are closed. Every client then repeats its
//! handshake and its lists, so a verdict that an overload causes would add to that overload.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::monitor::{HEALTH_CHECK_INTERVAL, Health, MasterState};

/// How long a master must be unhealthy before it is lost. A new leader has no contact with the old
/// one even if that has stalled only briefly.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for a master that is stopping, and finishes its requests for this long.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The same if every healthy master was itself silent within [`PROBATION`].
const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(5);
const PROBATION: Duration = Duration::from_secs(10);
/// No check times out sooner, so a failure in a shorter round is a refusal.
const MIN_SILENCE: Duration = Duration::from_millis(500);
/// The interval of the timer that reveals this process's stalls, and how late it may be.
const TICK: Duration = Duration::from_millis(100);

/// The duration of one round of health checks.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub(super) elapsed: Duration,
    /// The part in which this process did not run.
    pub(super) stalled: Duration,
}

impl Round {
    pub(super) async fn measure<T>(mut checks: impl Future<Output = T> + Unpin) -> (T, Self) {
        let (started, mut stalled) = (Instant::now(), Duration::ZERO);
        loop {
            let tick = Instant::now();
            let result = timeout(TICK, &mut checks).await;
            stalled += tick.elapsed().saturating_sub(TICK * 2);
            if let Ok(answers) = result {
                return (answers, Self { elapsed: started.elapsed(), stalled });
            }
        }
    }
}

#[derive(Default)]
struct Record {
    /// Counts only while this process runs and another master is healthy.
    unhealthy_for: Duration,
    /// What is left of [`PROBATION`].
    probation: Duration,
    /// Holds until the master is healthy again.
    is_overdue: bool,
}

/// The recent health of each master.
#[derive(Default)]
pub(super) struct Losses(BTreeMap<String, Record>);

impl Losses {
    /// Sets [`MasterState::is_lost`] in the result of a round. A master that refuses its check but
    /// is `replicating` counts as stopping.
    pub(super) fn mark(
        &mut self,
        mut states: BTreeMap<String, MasterState>,
        replicating: &[String],
        round: Round,
    ) -> BTreeMap<String, MasterState> {
        self.0.retain(|address, _| states.contains_key(address));
        let has_better = states.values().any(|state| state.health == Health::Healthy);
        let has_steady = states.iter().any(|(address, state)| {
            state.health == Health::Healthy
                && self.0.get(address).is_none_or(|record| record.probation.is_zero())
        });
        let waited = round.elapsed.saturating_sub(round.stalled);
        for (address, state) in &mut states {
            let record = self.0.entry(address.clone()).or_default();
            let is_silent = state.health == Health::Failed && round.elapsed >= MIN_SILENCE;
            let left = record.probation.saturating_sub(waited + HEALTH_CHECK_INTERVAL);
            record.probation = if is_silent { PROBATION } else { left };
            if state.health == Health::Healthy {
                (record.unhealthy_for, record.is_overdue) = (Duration::ZERO, false);
            } else if has_better {
                let limit = match (has_steady, !is_silent && replicating.contains(address)) {
                    (false, _) => OVERLOAD_TIMEOUT,
                    (true, true) => DRAIN_TIMEOUT,
                    (true, false) => SUSPECT_TIMEOUT,
                };
                // An answer may be as old as the round, but silence has lasted throughout.
                let silence = if is_silent { waited } else { Duration::ZERO };
                record.is_overdue |= record.unhealthy_for + silence >= limit;
                record.unhealthy_for += waited + HEALTH_CHECK_INTERVAL;
                state.is_lost = record.is_overdue;
            }
        }
        states
    }
}
