//! Stall detector: measures how late a sleeping task is woken. While the test machine is stalled,
//! masters, agents and pods all miss their deadlines, so a failed timing check is not a violation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::JoinSet;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Sleeper {
    asleep_since: Instant,
    /// How late it was woken at worst.
    worst: Duration,
}

impl Sleeper {
    fn note(&mut self) {
        self.worst = self.worst.max(self.asleep_since.elapsed().saturating_sub(SAMPLE_INTERVAL));
    }
}

/// Measures how late a sleeping task is woken, until it is dropped.
#[derive(Debug)]
pub(super) struct StallDetector {
    sleeper: Arc<Mutex<Sleeper>>,
    _task: JoinSet<()>,
}

impl StallDetector {
    pub(super) fn watch() -> Self {
        let sleeper = Sleeper { asleep_since: Instant::now(), worst: Duration::ZERO };
        let sleeper = Arc::new(Mutex::new(sleeper));
        let noted = Arc::clone(&sleeper);
        let mut task = JoinSet::new();
        // Task "stalls": it cannot fail, and ends with this value.
        task.spawn(async move {
            loop {
                noted.lock().asleep_since = Instant::now();
                tokio::time::sleep(SAMPLE_INTERVAL).await;
                noted.lock().note();
            }
        });
        Self { sleeper, _task: task }
    }

    /// The worst since this was asked last, in milliseconds. A stall that has just ended counts,
    /// though the sleeper may not have said so yet.
    pub(super) fn take_ms(&self) -> u64 {
        let mut sleeper = self.sleeper.lock();
        sleeper.note();
        let worst = std::mem::take(&mut sleeper.worst);
        u64::try_from(worst.as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
#[path = "stalls_test.rs"]
mod tests;
