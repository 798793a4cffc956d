//! Leadership tracking: publishes who the leader is and whether the controller manager and
//! scheduler may run on this master, and paces retries while there is no leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use quorate_net_util::Backoff;
use quorate_store::{DEFAULT_LEADER_PRIORITY, Leadership, Member, MemberId};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::raft::Raft;
use crate::raft::server_changes::ServerChanges;
use crate::raft::types::{MemberInfo, Membership, ServerMetrics};
use crate::state::{Applied, State};

pub(crate) fn member(id: MemberId, info: &MemberInfo, membership: &Membership) -> Member {
    let sets = membership.get_joint_config();
    let [in_old, in_new] =
        [sets.first(), sets.last()].map(|set| set.is_some_and(|set| set.contains(&id)));
    let learner = !(in_old || in_new);
    Member {
        id,
        name: info.name.clone(),
        peer_url: info.peer_url.clone(),
        client_url: info.client_url.clone(),
        learner,
        zone: info.zone.clone(),
        standby: learner && info.standby,
        joining: learner && info.promote,
        was_unfit: info.was_unfit,
        leader_priority: info.leader_priority.unwrap_or(DEFAULT_LEADER_PRIORITY),
        incoming: in_new && !in_old,
        outgoing: in_old && !in_new,
    }
}

/// Initial and maximum backoff before a request retries, absent a leadership change. Polling is
/// needed because a new leader rejects requests until a quorum first responds to it, and followers
/// are not notified when that happens.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(4);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Backoff and deadline of one request that is looking for a leader.
pub(crate) struct LeaderRetry {
    leadership: watch::Receiver<Leadership>,
    pub deadline: Instant,
    backoff: Backoff,
}

impl LeaderRetry {
    pub(crate) fn new(leadership: watch::Receiver<Leadership>, limit: Duration) -> Self {
        Self {
            leadership,
            deadline: Instant::now() + limit,
            backoff: Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY),
        }
    }

    /// Waits for a leadership change or for the next backoff delay. Returns false once the deadline
    /// has passed.
    pub(crate) async fn again(&mut self) -> bool {
        let pause = self.deadline.min(Instant::now() + self.backoff.next_delay());
        if tokio::time::timeout_at(pause, self.leadership.changed()).await.is_ok() {
            // A new leader will be ready soon.
            self.backoff.reset();
        }
        Instant::now() < self.deadline
    }
}

/// Resolves when this master learns of a leader other than `leader`. Used to abandon requests to a
/// leader that may be partitioned and never respond.
pub(crate) async fn replaced(raft: &Raft, leader: MemberId) {
    let mut metrics = raft.server_metrics();
    loop {
        let current = metrics.borrow_and_update().current_leader;
        if current.is_some_and(|current| current != leader) {
            return;
        }
        if metrics.changed().await.is_err() {
            // Raft has stopped. The caller's request has its own timeout.
            return std::future::pending().await;
        }
    }
}

/// Publishes [`Leadership`] until `cancel`.
pub(crate) struct LeadershipTask {
    pub raft: Raft,
    pub server: ServerChanges,
    pub state: Arc<State>,
    pub sender: Arc<watch::Sender<Leadership>>,
    /// A leader that no quorum has acknowledged for this long is not ready. openraft does not make
    /// such a leader step down; it only rejects writes.
    pub quorum_timeout: Duration,
}

impl LeadershipTask {
    pub(crate) async fn run(self, cancel: CancellationToken) {
        let mut metrics = self.server.clone();
        let mut applied = self.state.applied();
        let mut seen = None;
        let mut tick = tokio::time::interval(self.quorum_timeout / 4);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let server = metrics.borrow_and_update().clone();
            let current = self.current(&server, *applied.borrow_and_update());
            let ready = current.ready;
            let leader = current.leader.as_ref().map(|leader| leader.id);
            if leader.is_some() && leader != seen {
                seen = leader;
                self.state.metrics.leader_changes.inc();
            }
            self.state.machine.lessor().lead(ready);
            self.sender.send_if_modified(|published| {
                if *published == current {
                    return false;
                }
                tracing::info!(
                    term = current.term,
                    leader = current.leader.as_ref().map(|leader| leader.name.as_str()),
                    ready = current.ready.is_some(),
                    "leadership changed"
                );
                *published = current;
                true
            });
            // Do not use `Raft::is_leader`: it reads the full metrics, which are published after
            // the server metrics. With a stale value, a leader would sleep until the next election
            // and never become ready.
            let leads = server.state == ServerState::Leader;
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = metrics.changed() => if changed.is_err() { return },
                // Applied entries matter only until the leader has applied its term's first entry.
                _ = applied.changed(), if leads && ready.is_none() => {}
                _ = tick.tick(), if leads => {}
            }
        }
    }

    /// Computes the leadership from `server`, the update that woke the task. The full metrics are
    /// published later, so reading the leader from them could miss the last change, permanently on
    /// a follower.
    fn current(&self, server: &ServerMetrics, applied: Applied) -> Leadership {
        let membership = server.membership_config.membership();
        let term = server.vote.leader_id.term;
        let leader = server
            .current_leader
            .and_then(|id| Some(member(id, membership.get_node(&id)?, membership)));
        let leads = server.state == ServerState::Leader && server.current_leader == Some(server.id);
        // A sole voter is its own quorum, and openraft records no acknowledgements for it.
        let alone = membership.voter_ids().all(|voter| voter == server.id);
        let usable =
            self.state.machine.cluster().incarnation.is_some() && !self.state.corrupt.load(Relaxed);
        let ready = leads && usable && applied.term == term && (alone || self.has_quorum());
        let ready = ready.then_some(term);
        Leadership { term, leader, ready }
    }

    /// Whether a quorum has acknowledged this leader recently. Rechecked on every tick.
    fn has_quorum(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acked = metrics.last_quorum_acked;
        metrics.running_state.is_ok()
            && acked.is_none_or(|acked| acked.real_elapsed() <= self.quorum_timeout)
    }
}

#[cfg(test)]
#[path = "leadership_test.rs"]
mod tests;
