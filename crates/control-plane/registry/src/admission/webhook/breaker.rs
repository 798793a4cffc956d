//! Circuit breaker: calls to a webhook that keeps timing out fail at once, so that it does not
//! occupy request slots and controllers' workers.
//!
//! A requester can make a webhook slow with the objects that it sends, so timeouts suspend only the
//! calls of their own [`Circuit`].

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

/// The calls to one webhook for one user in one namespace. The namespace keeps tenants apart where
/// one user acts for many, as the controllers do.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Circuit {
    /// The webhook's name, destination and timeout. Raising the timeout resumes calls at once.
    pub webhook: String,
    pub user: String,
    pub namespace: String,
}

struct Timeouts {
    count: u32,
    /// Time of the last timeout or trial call.
    last: Instant,
}

#[derive(Default)]
pub(super) struct Breaker(Mutex<HashMap<Circuit, Timeouts>>);

impl Breaker {
    /// Whether the webhook may be called. An open circuit allows one trial call after each pause.
    pub fn allows(&self, key: &Circuit) -> bool {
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

    pub fn record(&self, key: &Circuit, timed_out: bool) {
        let mut all = self.0.lock();
        let previous = all.remove(key).map_or(0, |entry| entry.count);
        if timed_out {
            all.retain(|_, entry| entry.last.elapsed() < RETENTION);
            let count = previous.saturating_add(1);
            all.insert(key.clone(), Timeouts { count, last: Instant::now() });
        }
    }
}
