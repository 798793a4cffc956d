//! Leader failure detector: starts an election early, without waiting for the election timeout.
//!
//! A killed process resets its connections and its port refuses new ones; a process that has
//! already restarted is recognised by its new random process ID. A process that is frozen, or whose
//! host lost power or network, just stops sending heartbeats, as a busy one does. But a busy one
//! still sends [`beacon`]s, so a leader that sends neither has failed.
//!
//! A firewall rejects or drops connections in the same way, so either signal counts only when a
//! quorum of voters sees it. A follower then requests votes despite the leader lease. Safety never
//! depends on leases here, so a false positive costs one election. Missing heartbeats alone are
//! left to the election timeout. How long silence may last adapts to stalls ([`SuspicionTimeout`]).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use quorate_net_util::{Backoff, ProbeResult};
use quorate_proto::peer as pb;
use quorate_store::MemberId;
use tokio_util::sync::CancellationToken;

use super::suspicion::SuspicionTimeout;
use super::{Peer, Peers, beacon};
use crate::raft::read_state::read_state;
use crate::raft::server_changes::ServerChanges;
use crate::raft::types::{Membership, ServerMetrics, TypeConfig, Vote};
use crate::raft::{Raft, codec, latest_membership, running_clock};
use crate::reads::quorum::is_quorum;
use crate::recovery::repair::vote_guard::VoteGuard;
use crate::state::State;

/// Initial and maximum backoff for reconnecting to a leader whose port is open but not serving. The
/// initial delay gives an exiting process time to close its port after its connections.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(5);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Initial backoff for polling whether the other followers also suspect the leader. It is short
/// because they all detect a crash at nearly the same time.
const MIN_POLL_DELAY: Duration = Duration::from_millis(1);
/// Timeout for querying the other followers: twice the supported round-trip time.
const STATE_QUERY_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a follower delays its campaign for each better candidate.
const CANDIDATE_HEAD_START: Duration = Duration::from_millis(80);
/// Timeout of the first early election; one takes about 10 ms on an idle machine. Two followers may
/// split the vote if their logs grew while they compared them, and waiting for the election timeout
/// would cost half a second. Doubles each round, to allow for slow disks.
const ELECTION_ROUND_TIMEOUT: Duration = Duration::from_millis(250);
/// Early elections that a follower starts before it falls back to the election timeout.
const MAX_ELECTION_ROUNDS: u32 = 3;
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before the leader is checked again after the last round.
const RECHECK_DELAY: Duration = Duration::from_millis(500);

type Followers = Vec<(MemberId, pb::StateReply)>;

/// The task that monitors the current leader.
pub(crate) struct FailureDetector {
    pub raft: Raft,
    pub server: ServerChanges,
    pub peers: Arc<Peers>,
    pub state: Arc<State>,
    pub guard: VoteGuard,
    pub id: MemberId,
    /// Time without a heartbeat or a beacon after which the leader is suspected.
    pub timeout: Arc<SuspicionTimeout>,
}

impl FailureDetector {
    /// Runs until `cancel`.
    pub(crate) async fn run(self, cancel: CancellationToken) {
        let mut metrics = self.server.clone();
        loop {
            let (vote, leader) = {
                let metrics = metrics.borrow_and_update();
                (metrics.vote, metrics.current_leader)
            };
            let watching = async {
                match leader {
                    Some(leader) if leader != self.id => self.watch(vote, leader).await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                () = cancel.cancelled() => return,
                // After campaigning, check the old leader again if no new one gets elected.
                () = watching => tokio::select! {
                    () = cancel.cancelled() => return,
                    led = new_leader_elected(&mut metrics, vote, leader) => if !led { return },
                    () = tokio::time::sleep(RECHECK_DELAY) => {}
                },
                led = new_leader_elected(&mut metrics, vote, leader) => if !led { return },
            }
        }
    }

    fn peer(&self, id: MemberId) -> Option<Arc<Peer>> {
        self.peers.get(id, latest_membership(&self.raft).membership().get_node(&id)?).ok()
    }

    /// Waits until the leader has failed, and then campaigns.
    async fn watch(&self, vote: Vote, leader: MemberId) {
        let peer = loop {
            // A new member may learn of its first leader before it receives the membership.
            match self.peer(leader) {
                Some(peer) => break peer,
                None => tokio::time::sleep(MAX_RETRY_DELAY).await,
            }
        };
        let others = tokio::select! {
            others = self.process_gone(vote, &peer) => {
                tracing::info!(leader, "detected that the leader's process exited");
                others
            }
            Some(others) = self.process_silent(vote, &peer) => {
                tracing::info!(leader, "detected that the leader is frozen or unreachable");
                self.learn_if_alive(Arc::clone(&peer));
                others
            }
        };
        self.campaign(vote, leader, others).await;
    }

    /// Records a stall if the suspected leader sends a beacon soon after all.
    fn learn_if_alive(&self, leader: Arc<Peer>) {
        let (peers, timeout) = (Arc::clone(&self.peers), Arc::clone(&self.timeout));
        let (waited, start) = (timeout.current(), Instant::now());
        // The task exits within the election timeout.
        tokio::spawn(async move {
            let mut beacons = pin!(beacon::receive(&peers, &leader));
            if tokio::time::timeout(timeout.limit(), beacons.next()).await.is_ok() {
                timeout.record_stall(waited + start.elapsed());
            }
        });
    }

    /// Waits until a quorum has detected that the leader's process exited.
    async fn process_gone(&self, vote: Vote, leader: &Peer) -> Followers {
        let (mut watched, mut backoff) = (None, Backoff::new(MIN_POLL_DELAY, MAX_RETRY_DELAY));
        loop {
            process_ended(&self.peers, leader, &mut watched).await;
            if let Some(others) = self.suspect(vote, leader).await {
                return others;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Waits until a quorum receives neither heartbeats nor beacons. `None` if Raft has stopped.
    async fn process_silent(&self, vote: Vote, leader: &Peer) -> Option<Followers> {
        let mut beacons = pin!(beacon::receive(&self.peers, leader));
        // Silence counts from the first beacon, because subscribing may take a while.
        beacons.next().await;
        loop {
            let (mut overdue, last) = (false, Instant::now());
            let missed = async {
                // Use the running clock, so that the leader can resume sending after a machine-wide
                // pause.
                running_clock::sleep(self.timeout.current()).await;
                overdue = true;
                self.heartbeats_missed(vote, leader).await
            };
            tokio::select! {
                biased;
                _ = beacons.next() => self.timeout.record_stall(last.elapsed()),
                others = missed => return others,
            }
            if overdue {
                leader.suspected_term.store(0, Relaxed);
            }
        }
    }

    /// Runs while beacons are overdue. Suspects the leader whenever heartbeats are overdue too, and
    /// waits until a quorum agrees. `None` if Raft has stopped.
    async fn heartbeats_missed(&self, vote: Vote, leader: &Peer) -> Option<Followers> {
        let (mut agreed, mut backoff) = (None, Backoff::new(MIN_POLL_DELAY, MAX_RETRY_DELAY));
        loop {
            let silent = read_state(&self.raft, silence).await.ok()?;
            let overdue = self.timeout.current();
            if silent < overdue {
                leader.suspected_term.store(0, Relaxed);
                agreed = None;
                backoff.reset();
                tokio::time::sleep(overdue - silent).await;
                continue;
            }
            // Return only after rechecking: a heartbeat may have arrived during the query.
            if agreed.is_some() {
                return agreed;
            }
            agreed = self.suspect(vote, leader).await;
            if agreed.is_none() {
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }

    /// Suspects the leader, and returns the other followers' states if a quorum does.
    async fn suspect(&self, vote: Vote, leader: &Peer) -> Option<Followers> {
        leader.suspected_term.store(vote.leader_id.term, Relaxed);
        let others = self.ask_followers(leader.id).await;
        let stored = latest_membership(&self.raft);
        quorum_suspects(stored.membership(), self.id, vote, &others).then_some(others)
    }

    /// Queries the state of all voters except this member and the leader, omitting those that time
    /// out.
    async fn ask_followers(&self, leader: MemberId) -> Followers {
        let stored = latest_membership(&self.raft);
        let members = stored.membership();
        let others = members.voter_ids().filter(|id| *id != self.id && *id != leader);
        let others: Vec<_> = others.filter_map(|id| Some((id, members.get_node(&id)?))).collect();
        self.peers.states(others, STATE_QUERY_TIMEOUT).await
    }

    /// Campaigns unless a better candidate does so first. Retries until a leader is elected, for up
    /// to [`MAX_ELECTION_ROUNDS`] rounds.
    async fn campaign(&self, before: Vote, gone: MemberId, mut others: Followers) {
        let mut metrics = self.raft.server_metrics();
        let mut vote = before;
        for round in 0..MAX_ELECTION_ROUNDS {
            if self.state.corrupt.load(Relaxed) || self.guard.doubt().is_some() {
                return;
            }
            let Some(better) = self.better_claims(others).await else { return };
            tokio::time::sleep(self.peers.timers.scale(CANDIDATE_HEAD_START) * better).await;
            if metrics.borrow_watched().vote == vote {
                self.peers.leader_gone(vote.leader_id.term);
                if let Err(error) = self.raft.trigger().elect(false).await {
                    tracing::warn!(%error, "failed to start an election");
                    return;
                }
            }
            let led = new_leader_elected(&mut metrics, before, Some(gone));
            let limit = self.peers.timers.scale(ELECTION_ROUND_TIMEOUT) * (1 << round);
            if tokio::time::timeout(limit, led).await.is_ok() {
                return;
            }
            vote = metrics.borrow_watched().vote;
            others = self.ask_followers(gone).await;
        }
    }

    /// Counts the other voters with a longer log, or an equal log and a smaller ID. `None` if Raft
    /// has stopped.
    async fn better_claims(&self, others: Followers) -> Option<u32> {
        // Read the local log after the others' states, since the leader's last entries may still be
        // arriving. Otherwise two followers could each compare a stale local log with the other's
        // newer one, and both defer.
        let last = read_state(&self.raft, |state| state.log_ids.last().copied()).await.ok()?;
        let better = others
            .into_iter()
            .filter(|(_, state)| !state.corrupt && state.doubt.is_none())
            .map(|(id, state)| (state.last.map(codec::log_id_from), id))
            .filter(|(theirs, id)| *theirs > last || (*theirs == last && *id < self.id));
        Some(u32::try_from(better.count()).unwrap_or(1))
    }
}

/// Waits until there is a leader, with a vote or ID different from `vote` and `leader`. Returns
/// false if Raft has stopped.
async fn new_leader_elected(
    metrics: &mut WatchReceiverOf<TypeConfig, ServerMetrics>,
    vote: Vote,
    leader: Option<MemberId>,
) -> bool {
    loop {
        {
            let now = metrics.borrow_and_update();
            if now.current_leader.is_some() && (now.vote, now.current_leader) != (vote, leader) {
                return true;
            }
        }
        if metrics.changed().await.is_err() {
            return false;
        }
    }
}

/// Time since this member last heard from the leader or candidate that it voted for.
pub(crate) fn silence(state: &openraft::RaftState<TypeConfig>) -> Duration {
    state.vote_last_modified().map_or(Duration::ZERO, |heard| heard.elapsed())
}

/// Whether `own` and those `others` that have also lost the leader of `vote` form a quorum. A
/// partitioned follower must not depose a leader that the others can reach.
fn quorum_suspects(
    members: &Membership,
    own: MemberId,
    vote: Vote,
    others: &[(MemberId, pb::StateReply)],
) -> bool {
    let term = vote.leader_id.term;
    let lost = others.iter().filter(|(_, state)| {
        let theirs = state.vote.unwrap_or_default();
        state.suspected_term == term || (theirs.term > term && !theirs.committed)
    });
    is_quorum(members, &lost.map(|(id, _)| *id).chain([own]).collect::<Vec<_>>())
}

/// Waits until the process at this peer's address appears to have exited. `watched` holds its
/// random process ID once known.
async fn process_ended(peers: &Peers, peer: &Peer, watched: &mut Option<u64>) {
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        if let Ok(alive) = peer.urgent().alive(pb::AliveRequest {}).await {
            let mut alive = alive.into_inner();
            // The stream ends when the connection breaks or the leader shuts down gracefully.
            while let Ok(Some(pb::AliveReply { process })) = alive.message().await {
                // A different ID means that the process restarted, so it is no longer the leader.
                if *watched.get_or_insert(process) != process {
                    return;
                }
                peer.suspected_term.store(0, Relaxed);
                backoff.reset();
            }
        }
        if peer.probe(peers.timers.scale(PROBE_TIMEOUT)).await == ProbeResult::Closed {
            return;
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
#[path = "failure_detector_test.rs"]
mod tests;
