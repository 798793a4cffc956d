//! Leadership transfer. Once it starts, the leader accepts no writes and sends no heartbeats, so
//! the target is health-checked first, and a transfer that times out is rolled back.

use std::cmp::Reverse;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::VoteRequest;
use quorate_store::{Alarm, AlarmKind, MemberId};

use super::{AdminError, Members};
use crate::raft::leadership::replaced;
use crate::raft::read_state::read_state;
use crate::raft::types::{TypeConfig, Vote};

/// Timeout for querying a transfer target's state.
const STATE_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// A member that lags by more entries than this would not catch up in time.
const MAX_LAG: u64 = 4096;
/// How long writes stay paused waiting for the target to take over.
const WRITE_PAUSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How much longer the leader waits after that before it aborts the transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

impl Members {
    /// Transfers leadership to `to`, or by default to the most up-to-date healthy voter.
    pub(crate) async fn transfer(&self, to: Option<MemberId>) -> Result<(), AdminError> {
        if to == Some(self.id) {
            return Ok(());
        }
        let target = self.successor(to).await?;
        let members = self.clone();
        // Spawn, so that cancelling the caller cannot skip the rollback.
        let transfer = tokio::spawn(async move { members.transfer_to(target).await });
        transfer.await.map_err(|error| AdminError::Unknown(error.to_string()))?
    }

    async fn successor(&self, wanted: Option<MemberId>) -> Result<MemberId, AdminError> {
        let metrics = self.metrics();
        let mut voters: Vec<_> = metrics.membership_config.membership().voter_ids().collect();
        if let Some(wanted) = wanted {
            if !voters.contains(&wanted) {
                return Err(AdminError::NotFound(wanted));
            }
            return self.check(&metrics, wanted).await.map(|()| wanted);
        }
        voters.retain(|id| *id != self.id && self.reachable(&metrics, *id));
        let matched = |id| metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
        voters.sort_by_key(|id| Reverse((matched(*id), *id)));
        for id in voters {
            if self.check(&metrics, id).await.is_ok() {
                return Ok(id);
            }
        }
        Err(AdminError::Unavailable("no other voter is ready to become leader".into()))
    }

    /// Checks that this voter could become leader right now.
    async fn check(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        id: MemberId,
    ) -> Result<(), AdminError> {
        let node = metrics.membership_config.membership().get_node(&id);
        let node = node.ok_or(AdminError::NotFound(id))?;
        let corrupt = Alarm { member: id, kind: AlarmKind::Corrupt.into() };
        let is_corrupt = self.alarms.borrow().contains(&corrupt);
        let last = metrics.last_log_index.unwrap_or(0);
        let problem = match self.peers.states([(id, node)], STATE_QUERY_TIMEOUT).await.pop() {
            _ if is_corrupt => "its data is corrupt; rebuild it first",
            None => "it is unreachable",
            Some((_, state)) if state.ends => "it is shutting down",
            Some((_, state)) if !state.admitted => "it has no data",
            Some((_, state)) if state.last.map_or(0, |id| id.index) + MAX_LAG < last => {
                "it lags behind; wait until it has caught up"
            }
            Some(_) => return Ok(()),
        };
        Err(AdminError::Membership(format!("{} cannot become leader: {problem}", node.name)))
    }

    pub(crate) async fn transfer_to(&self, target: MemberId) -> Result<(), AdminError> {
        let timers = self.peers.timers;
        // Pause writes until another master is the leader.
        let pause = self.proposer.pause().await;
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let trigger = self.raft.trigger().transfer_leader(target).await;
        trigger.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        let mut changed = std::pin::pin!(replaced(&self.raft, self.id));
        if tokio::time::timeout(timers.scale(WRITE_PAUSE_TIMEOUT), &mut changed).await.is_ok() {
            return Ok(());
        }
        // The transfer is taking too long, so stop holding back writes.
        drop(pause);
        if tokio::time::timeout(timers.scale(TRANSFER_TIMEOUT), changed).await.is_ok() {
            return Ok(());
        }
        self.undo_transfer(vote, target).await;
        Err(AdminError::Unavailable("leadership transfer timed out".into()))
    }

    /// Aborts a transfer. openraft keeps a leader in the transferring state for the rest of its
    /// term, and does not let a leader campaign. So this member grants the vote that `target`
    /// should have requested, which makes it step down, and then campaigns in the following term.
    async fn undo_transfer(&self, vote: Vote, target: MemberId) {
        let read =
            read_state(&self.raft, |state| (*state.vote_ref(), state.log_ids.last().copied()));
        let Ok((now, last_log_id)) = read.await else { return };
        if now != vote {
            return;
        }
        tracing::warn!("leadership transfer timed out; starting a new election");
        let vote = Vote::new(vote.leader_id.term + 1, target);
        let request = VoteRequest { vote, last_log_id, leadership_transfer: true };
        // Both calls fail only if Raft has stopped.
        if self.raft.vote(request).await.is_ok() {
            let _ = self.raft.trigger().elect(false).await;
        }
    }
}
