//! Membership changes: adding, promoting, updating and removing members. The leader executes them;
//! followers forward the request.

pub(crate) mod attributes;
pub(crate) mod bootstrap;
pub(crate) mod cluster_version;
pub(crate) mod epoch;
pub(crate) mod outdated;
mod probe;
mod transfer;
pub(crate) mod update;
pub(crate) mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, RaftMetrics};
use quorate_proto::peer as pb;
use quorate_proto::peer::admin_request::Change;
use quorate_store::{Alarm, DEFAULT_LEADER_PRIORITY, Member, MemberId, NewMember, StoreError};
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::Instant;

use crate::peer::Peers;
use crate::raft::codec::{member_info_from, member_info_to};
use crate::raft::leadership::member;
use crate::raft::types::{MemberInfo, MemberNode, TypeConfig};
use crate::raft::{Raft, latest_membership};
use crate::write::forward::LocalProposer;
use probe::query_states;
use voters::ChooseSuccessor;

/// Initial members have IDs below this, and added members above it. An added member's ID includes
/// the index of a fresh log entry, so it is never reused.
pub(crate) const FIRST_ADDED_ID: MemberId = 1 << 16;
/// A learner that lags by fewer entries than this counts as caught up.
const MAX_PROMOTION_LAG: u64 = 256;
/// A member that has responded within this time counts as reachable.
const REACHABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a membership change waits for the previous one, which may be a learner's promotion.
const CHANGE_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a membership change failed.
#[derive(Debug)]
pub(crate) enum AdminError {
    NotLeader,
    NotFound(MemberId),
    Exists(String),
    InProgress,
    Membership(String),
    Invalid(String),
    Unavailable(String),
    Unknown(String),
}

const CHANGE_IN_PROGRESS_MESSAGE: &str = "another change is in progress; try again in a moment";

impl AdminError {
    /// Converts to a [`StoreError`], with the caller's hint of where the leader is.
    pub(crate) fn into_store(self, leader: Option<String>) -> StoreError {
        match self {
            Self::NotLeader => {
                StoreError::Unavailable { reason: "no leader is known".into(), leader }
            }
            Self::NotFound(id) => StoreError::MemberNotFound(id),
            Self::Exists(what) => StoreError::MemberExists(what),
            Self::InProgress => StoreError::Membership(CHANGE_IN_PROGRESS_MESSAGE.into()),
            Self::Membership(reason) => StoreError::Membership(reason),
            Self::Invalid(reason) => StoreError::Invalid(reason),
            Self::Unavailable(reason) => StoreError::Unavailable { reason, leader },
            Self::Unknown(reason) => StoreError::OutcomeUnknown(reason),
        }
    }

    fn encode(self) -> pb::AdminReply {
        use pb::admin_reply::Refusal as R;
        let (refusal, reason) = match self {
            Self::NotLeader => (R::NotLeader, String::new()),
            Self::NotFound(id) => (R::NotFound, id.to_string()),
            Self::Exists(reason) => (R::Exists, reason),
            Self::InProgress => (R::Membership, CHANGE_IN_PROGRESS_MESSAGE.into()),
            Self::Membership(reason) => (R::Membership, reason),
            Self::Invalid(reason) => (R::Invalid, reason),
            Self::Unavailable(reason) => (R::Unavailable, reason),
            Self::Unknown(reason) => (R::Unknown, reason),
        };
        pb::AdminReply { refusal: refusal.into(), reason, member: None }
    }
}

impl From<RaftError<TypeConfig, ClientWriteError<TypeConfig>>> for AdminError {
    fn from(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Self {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Self::NotLeader,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            )) => Self::InProgress,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
                Self::Membership(error.to_string())
            }
            error => Self::Unknown(error.to_string()),
        }
    }
}

pub(crate) fn encode(outcome: Result<Option<Member>, AdminError>) -> pb::AdminReply {
    match outcome {
        Ok(added) => {
            let to_message = |member: Member| pb::Member {
                id: member.id,
                name: member.name,
                peer_url: member.peer_url,
                client_url: member.client_url,
                promote: false,
                zone: member.zone,
                standby: member.standby,
                leader_priority: Some(member.leader_priority),
                was_unfit: false,
            };
            pb::AdminReply { member: added.map(to_message), ..Default::default() }
        }
        Err(error) => error.encode(),
    }
}

pub(crate) fn decode(reply: pb::AdminReply) -> Result<Option<Member>, AdminError> {
    use pb::admin_reply::Refusal as R;
    let (refusal, reason) = (reply.refusal(), reply.reason);
    Err(match refusal {
        R::None => {
            return Ok(reply.member.map(|member| Member {
                id: member.id,
                name: member.name,
                peer_url: member.peer_url,
                client_url: member.client_url,
                learner: true,
                zone: member.zone,
                standby: member.standby,
                leader_priority: member.leader_priority.unwrap_or(DEFAULT_LEADER_PRIORITY),
                ..Member::default()
            }));
        }
        R::NotLeader => AdminError::NotLeader,
        R::NotFound => AdminError::NotFound(reason.parse().unwrap_or(0)),
        R::Exists => AdminError::Exists(reason),
        R::Membership => AdminError::Membership(reason),
        R::Invalid => AdminError::Invalid(reason),
        R::Unavailable => AdminError::Unavailable(reason),
        R::Unknown => AdminError::Unknown(reason),
    })
}

pub(crate) fn add_request(new: NewMember) -> Change {
    let NewMember { name, peer_url, client_url, learner } = new;
    let info =
        MemberInfo { name, peer_url, client_url, promote: !learner, ..MemberInfo::default() };
    Change::Add(member_info_to(0, &info))
}

/// Executes membership changes on the leader.
#[derive(Clone)]
pub(crate) struct Members {
    pub raft: Raft,
    pub id: MemberId,
    /// Whether peer connections use TLS.
    pub tls: bool,
    pub peers: Arc<Peers>,
    /// Tracks in-flight writes, which a leadership transfer drains first.
    pub proposer: Arc<LocalProposer>,
    pub alarms: watch::Receiver<Vec<Alarm>>,
    /// Whether this master is shutting down.
    pub ends: watch::Receiver<bool>,
    /// Serializes membership changes, so that a change's preconditions hold until it completes, and
    /// a change in progress is not mistaken for an abandoned one.
    pub changing: Arc<Mutex<()>>,
    pub choose_successor: Arc<OnceLock<ChooseSuccessor>>,
}

impl Members {
    /// Executes a change if this master is the leader. Waits briefly for a change in progress.
    pub(crate) async fn change(&self, change: Change) -> Result<Option<Member>, AdminError> {
        let deadline = Instant::now() + CHANGE_WAIT_TIMEOUT;
        loop {
            match self.attempt(change.clone()).await {
                Err(AdminError::InProgress) if Instant::now() < deadline => {
                    tokio::time::sleep(CHANGE_WAIT_TIMEOUT / 100).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn attempt(&self, change: Change) -> Result<Option<Member>, AdminError> {
        if !self.raft.is_leader() {
            return Err(AdminError::NotLeader);
        }
        // A leadership transfer does not change the membership, so it needs no lock.
        let _changing = match change {
            Change::TransferLeader(_) => None,
            _ => Some(self.begin().await?),
        };
        match change {
            Change::Add(new) => self.add(member_info_from(new).1).await.map(Some),
            Change::Promote(id) => self.promote(id).await.map(|()| None),
            Change::Remove(id) => self.remove(id).await.map(|()| None),
            Change::Update(new) => self.update(new).await.map(Some),
            Change::Attributes(new) => self.set_attributes(new).await.map(|()| None),
            Change::SwapOut(_) => Ok(None),
            Change::TransferLeader(to) => {
                self.transfer((to != 0).then_some(to)).await.map(|()| None)
            }
        }
    }

    /// Acquires the membership change lock, with a timeout.
    async fn begin(&self) -> Result<MutexGuard<'_, ()>, AdminError> {
        let begun = tokio::time::timeout(CHANGE_WAIT_TIMEOUT, self.changing.lock()).await;
        begun.map_err(|_| AdminError::InProgress)
    }

    fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// A change of voters during joint consensus would also drop the outgoing voter of a swap.
    fn check_uniform(&self) -> Result<(), AdminError> {
        let sets = self.metrics().membership_config.membership().get_joint_config().len();
        if sets > 1 { Err(AdminError::InProgress) } else { Ok(()) }
    }

    async fn add(&self, info: MemberNode) -> Result<Member, AdminError> {
        let scheme = if self.tls { "https://" } else { "http://" };
        if !info.peer_url.starts_with(scheme) {
            let reason = format!("peer address {:?} must begin with {scheme}", info.peer_url);
            return Err(AdminError::Invalid(reason));
        }
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        if !info.name.is_empty() && membership.nodes().any(|(_, other)| other.name == info.name) {
            return Err(AdminError::Exists(format!("the name {}", info.name)));
        }
        let with_address = membership.nodes().find(|(_, other)| other.peer_url == info.peer_url);
        if let Some((id, other)) = with_address {
            if info.name.is_empty() || !other.name.is_empty() {
                return Err(AdminError::Exists(format!("the peer address {}", info.peer_url)));
            }
            let (name, client_url) = (info.name.clone(), info.client_url.clone());
            let info = MemberInfo { name, client_url, ..MemberInfo::clone(other) };
            return self.name(*id, MemberNode::new(info)).await;
        }
        let fresh = self.raft.write_blank().await?;
        let id = epoch::start(epoch::of(self.id)) + FIRST_ADDED_ID + fresh.log_id.index;
        self.raft.add_learner(id, info.clone(), false).await?;
        tracing::info!(id, name = info.name, peer_url = info.peer_url, "added a member");
        Ok(member(id, &info, self.metrics().membership_config.membership()))
    }

    /// Sets the name and client URL of a member that was added without a name.
    async fn name(&self, id: MemberId, info: MemberNode) -> Result<Member, AdminError> {
        let nodes = ChangeMembers::SetNodes([(id, info.clone())].into());
        self.raft.change_membership(nodes, true).await?;
        tracing::info!(id, name = info.name, "member published its name");
        Ok(member(id, &info, self.metrics().membership_config.membership()))
    }

    async fn promote(&self, id: MemberId) -> Result<(), AdminError> {
        self.check_uniform()?;
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let name = display_name(id, membership.get_node(&id).ok_or(AdminError::NotFound(id))?);
        if membership.voter_ids().any(|voter| voter == id) {
            return Err(AdminError::Membership(format!("{name} is already a voter")));
        }
        let lag = lag(&metrics, id);
        if lag.is_none_or(|lag| lag > MAX_PROMOTION_LAG) {
            let lag = lag.map_or("an unknown number of".into(), |lag| lag.to_string());
            let reason = format!("{name} lags by {lag} entries; wait until it has caught up");
            return Err(AdminError::Membership(reason));
        }
        self.raft
            .change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([id])), false)
            .await?;
        tracing::info!(id, name, "promoted a learner to voter");
        Ok(())
    }

    async fn remove(&self, id: MemberId) -> Result<(), AdminError> {
        self.check_uniform()?;
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let info = membership.get_node(&id).ok_or(AdminError::NotFound(id))?;
        let name = display_name(id, info);
        let voters: BTreeSet<_> = membership.voter_ids().collect();
        // Removing one of an odd number of voters would lower the tolerance, so a standby replaces it.
        let needs_successor = voters.len() % 2 == 1 && id != self.id;
        if !voters.contains(&id)
            || (needs_successor && Box::pin(self.pass_vote_on(id, voters.clone())).await?)
        {
            self.raft.change_membership(ChangeMembers::RemoveNodes([id].into()), false).await?;
            tracing::info!(id, name, "removed a learner");
            return Ok(());
        }
        let left: Vec<_> = voters.iter().copied().filter(|voter| *voter != id).collect();
        let answering = self.count_answering(&left).await;
        if answering <= left.len() / 2 {
            let reason = format!(
                "removing {name} would leave {} voters, of which {answering} can be reached: \
                 no quorum; bring an unreachable voter back first",
                left.len()
            );
            return Err(AdminError::Membership(reason));
        }
        if id == self.id {
            self.transfer(None).await?;
            return Err(AdminError::NotLeader);
        }
        // Without the flag, a leader that completes this change does not keep it as a standby.
        let leaving = MemberNode::new(MemberInfo { standby: false, ..MemberInfo::clone(info) });
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::SetNodes([(id, leaving)].into()),
            ChangeMembers::RemoveVoters([id].into()),
        ]);
        self.raft.change_membership(change, false).await?;
        tracing::info!(id, name, "removed a member");
        Ok(())
    }

    /// Counts the members in `ids` that respond now and are not shutting down. Heartbeat age is not
    /// enough: a member that has just crashed still looks alive, and relying on it could lose the
    /// quorum.
    async fn count_answering(&self, ids: &[MemberId]) -> usize {
        let metrics = self.metrics();
        let nodes = metrics.membership_config.membership().nodes();
        let asked = nodes.filter(|(id, _)| ids.contains(id)).map(|(id, info)| (*id, info.clone()));
        let asked: BTreeMap<_, _> = asked.collect();
        let deadline = Instant::now() + self.peers.timers.scale(REACHABLE_TIMEOUT);
        loop {
            let states = query_states(&self.peers, self.id, &asked).await;
            let is_fit = |it: &&pb::StateReply| {
                it.admitted && !(it.ends || it.corrupt) && it.doubt.is_none()
            };
            let there = states.iter().filter(is_fit).count();
            let answering = there + usize::from(ids.contains(&self.id) && !*self.ends.borrow());
            // Retry, since a connection may need to be re-established.
            if answering > ids.len() / 2 || Instant::now() >= deadline {
                return answering;
            }
            tokio::time::sleep(REACHABLE_TIMEOUT / 20).await;
        }
    }

    fn reachable(&self, metrics: &RaftMetrics<TypeConfig>, id: MemberId) -> bool {
        let contact = || metrics.heartbeat.as_ref()?.get(&id).copied()?;
        id == self.id
            || contact()
                .is_some_and(|at| at.real_elapsed() <= self.peers.timers.scale(REACHABLE_TIMEOUT))
    }

    /// Completes a voter change that a previous leader or a cancelled caller left in joint
    /// consensus. Until then, commits also need a majority of the old voters.
    pub(crate) async fn finish_change(&self) {
        let _changing = self.changing.lock().await;
        let stored = latest_membership(&self.raft);
        if stored.membership().get_joint_config().len() < 2 {
            return;
        }
        let rest = ChangeMembers::AddVoterIds(BTreeSet::new());
        match self.raft.change_membership(rest, voters::keeps_outgoing(stored.membership())).await {
            Ok(_) => tracing::info!("completed an interrupted membership change"),
            Err(error) => {
                tracing::debug!(%error, "failed to complete an interrupted membership change")
            }
        }
    }
}

/// A member's name for messages. A member added by an etcd client has no name until it starts.
fn display_name(id: MemberId, info: &MemberInfo) -> String {
    if info.name.is_empty() { format!("member {id:x}") } else { info.name.clone() }
}

/// A member's lag in entries; `None` if its match index is unknown.
fn lag(metrics: &RaftMetrics<TypeConfig>, id: MemberId) -> Option<u64> {
    let matched = metrics.replication.as_ref()?.get(&id).copied()??;
    Some(metrics.last_log_index?.saturating_sub(matched.index))
}
