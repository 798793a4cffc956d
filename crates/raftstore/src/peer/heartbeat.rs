//! Heartbeat task: pauses the leader's heartbeats when no quorum responds (CheckQuorum).
//!
//! A leader that can send but not receive commits nothing, yet its heartbeats keep the followers from
//! replacing it. openraft's own check begins when the lease ends, so it also deposes a healthy leader whose
//! followers stalled for that long. This one waits a whole election timeout, and a stall is one tick.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;

use super::Peers;
use super::suspicion::SuspicionTimeout;
use crate::options::Options;
use crate::raft::Raft;

/// Runs on every master, and also records late ticks as stalls.
pub(crate) struct HeartbeatTask {
    pub raft: Raft,
    pub peers: Arc<Peers>,
    pub suspicion: Arc<SuspicionTimeout>,
    pub interval: Duration,
    pub check: QuorumCheck,
}

impl HeartbeatTask {
    pub(crate) async fn run(mut self) {
        let mut previous = None;
        loop {
            let due = quorate_host::next_tick(self.interval);
            tokio::time::sleep_until(due).await;
            self.suspicion.record_stall(due.elapsed());
            let is_leader = self.raft.is_leader();
            let progress = {
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow_watched();
                Some((metrics.current_term, metrics.last_quorum_acked))
            };
            let acknowledged = std::mem::replace(&mut previous, progress) != progress;
            // A sole voter is its own quorum, and must keep contact with its learners.
            let is_unanswered = is_leader && !acknowledged && self.raft.voter_ids().count() > 1;
            let paused = self.check.tick(is_unanswered);
            // Linearizable reads send heartbeats too, so the transport enforces the pause.
            self.peers.heartbeats_paused.store(paused, Relaxed);
        }
    }
}

/// While no quorum responds, alternates between sending for one election timeout and a pause that is
/// long enough for the followers to start an election.
pub(crate) struct QuorumCheck {
    send_ticks: u128,
    pause_ticks: u128,
    unanswered: u128,
}

impl QuorumCheck {
    /// `options` must be valid, so that the heartbeat interval is not zero.
    pub(crate) fn new(options: &Options) -> Self {
        let ticks = |time: Duration| time.as_nanos().div_ceil(options.heartbeat.as_nanos());
        let longest_election_timeout = Duration::from_millis(options.election_range().1) * 2;
        Self {
            send_ticks: ticks(options.election_timeout),
            pause_ticks: ticks(longest_election_timeout),
            unanswered: 0,
        }
    }

    /// Returns whether heartbeats pause in this tick.
    fn tick(&mut self, is_unanswered: bool) -> bool {
        self.unanswered = if is_unanswered { self.unanswered + 1 } else { 0 };
        self.unanswered % (self.send_ticks + self.pause_ticks) >= self.send_ticks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check() -> QuorumCheck {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
        QuorumCheck::new(&Options::new("/nowhere", "c", "m1", address, Vec::new()))
    }

    #[test]
    fn unanswered_heartbeats_pause_and_resume() {
        let mut check = check();
        let ticks: String = (0..32).map(|_| if check.tick(true) { '.' } else { 'h' }).collect();
        assert_eq!(ticks, "hhhhhhhhh............hhhhhhhhhh.");
    }

    #[test]
    fn acknowledgement_ends_heartbeat_pause() {
        let mut check = check();
        while !check.tick(true) {}
        assert!(!check.tick(false));
        assert!(!(0..9).any(|_| check.tick(true)));
    }
}
