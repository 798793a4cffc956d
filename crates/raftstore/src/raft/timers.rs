//! Peer timeouts, scaled by the configured heartbeat interval.

use std::time::Duration;

/// The default heartbeat interval. Every timeout between masters is stated for this interval, and
/// allows for a round trip as long.
pub(crate) const DEFAULT_HEARTBEAT: Duration = Duration::from_millis(100);

/// Stretches timeouts for masters that are further apart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timers {
    heartbeat: Duration,
}

impl Default for Timers {
    fn default() -> Self {
        Self::new(DEFAULT_HEARTBEAT)
    }
}

impl Timers {
    /// A shorter interval shortens nothing: disks and schedulers are no faster for it.
    pub(crate) fn new(heartbeat: Duration) -> Self {
        Self { heartbeat: heartbeat.max(DEFAULT_HEARTBEAT) }
    }

    /// `timeout`, which is stated for [`DEFAULT_HEARTBEAT`], for the configured interval.
    pub(crate) fn scale(self, timeout: Duration) -> Duration {
        timeout.mul_f64(self.heartbeat.div_duration_f64(DEFAULT_HEARTBEAT))
    }
}
