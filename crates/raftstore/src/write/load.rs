//! Tells light write load, under which transactions get request IDs, from heavy load.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// With this many writes in flight, the cost of request IDs would limit the etcd API's throughput.
const HEAVY_IN_FLIGHT: usize = 16;
/// How long load stays heavy after that. Group commit answers all clients at once, so even under
/// full load the number in flight drops to zero after each entry.
const HEAVY_FOR: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct WriteLoad {
    heavy_until: Mutex<Option<Instant>>,
}

impl WriteLoad {
    /// Records the number of writes in flight, and returns whether it has been low lately.
    pub(super) fn is_light(&self, in_flight: usize) -> bool {
        let now = Instant::now();
        let mut heavy_until = self.heavy_until.lock();
        if in_flight >= HEAVY_IN_FLIGHT {
            *heavy_until = Some(now + HEAVY_FOR);
        }
        heavy_until.is_none_or(|until| until <= now)
    }
}

#[cfg(test)]
#[path = "load_test.rs"]
mod tests;
