//! Circuit breaker: calls to a webhook that keeps timing out fail at once, so that it does not
//! occupy request slots and controllers' workers.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Consecutive timeouts that suspend calls.
const THRESHOLD: u32 = 2;
/// A call that fails after this long counts as a timeout even if it had more time, because
/// connecting has its own, shorter limit.
pub(super) const SLOW_FAILURE: Duration = Duration::from_secs(8);
/// Time between trial calls to a suspended webhook.
pub(super) const PAUSE: Duration = Duration::from_secs(10);
/// Age at which an entry is dropped; its webhook may have been deleted.
const RETENTION: Duration = Duration::from_secs(300);

struct Timeouts {
    count: u32,
    /// The last timeout or trial call.
    last: Instant,
}

#[derive(Default)]
pub(super) struct Breaker(Mutex<HashMap<String, Timeouts>>);

impl Breaker {
    /// May the webhook be called now? After each pause one caller may.
    pub fn allows(&self, key: &str) -> bool {
        let mut all = self.0.lock();
        let Some(entry) = all.get_mut(key).filter(|entry| entry.count >= THRESHOLD) else {
            return true;
        };
        let due = entry.last.elapsed() >= PAUSE;
        if due {
            entry.last = Instant::now();
        }
        due
    }

    pub fn record(&self, key: &str, timed_out: bool) {
        let mut all = self.0.lock();
        let previous = all.remove(key).map_or(0, |entry| entry.count);
        if timed_out {
            all.retain(|_, entry| entry.last.elapsed() < RETENTION);
            let count = previous.saturating_add(1);
            all.insert(key.to_owned(), Timeouts { count, last: Instant::now() });
        }
    }
}
