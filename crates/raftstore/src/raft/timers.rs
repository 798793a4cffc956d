//! Peer timeouts, scaled by the configured heartbeat interval.

use std::time::Duration;

/// The default heartbeat interval. All peer timeouts are specified for this interval, and allow for
/// a round trip of the same length.
pub(crate) const DEFAULT_HEARTBEAT: Duration = Duration::from_millis(100);

/// Scales peer timeouts for clusters with a longer round-trip time.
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
    /// Intervals below the default do not shorten timeouts, since disk and scheduling delays stay
    /// the same.
    pub(crate) fn new(heartbeat: Duration) -> Self {
        Self { heartbeat: heartbeat.max(DEFAULT_HEARTBEAT) }
    }

    /// Scales `timeout` from [`DEFAULT_HEARTBEAT`] to the configured interval.
    pub(crate) fn scale(self, timeout: Duration) -> Duration {
        timeout.mul_f64(self.heartbeat.div_duration_f64(DEFAULT_HEARTBEAT))
    }
}
