//! Peer timeouts, scaled by the configured heartbeat interval, and the task that sends heartbeats.

use std::time::Duration;

use crate::raft::Raft;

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

/// The task "heartbeat". openraft has one setting for the interval of heartbeats and for their
/// timeout, so it would never see a reply over a link with a round trip near the interval. That
/// setting is the timeout here, and this task keeps the interval. It runs on every master, and tells
/// `late` by how much each tick was delayed.
pub(crate) async fn send_heartbeats(raft: Raft, interval: Duration, late: impl Fn(Duration)) {
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        late(tick.tick().await.elapsed());
        if raft.is_leader() && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}
