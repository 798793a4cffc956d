//! Changes of the voters by joint consensus, in which an outgoing voter stays as a standby. The caller
//! decides on them; this module only checks that its premises still hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::{ChangeMembers, Precondition};
use quorate_proto::peer::admin_request::Change;
use quorate_store::{MemberId, StoreError, Term};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::{AdminError, Members, display_name};
use crate::raft::types::{MemberInfo, MemberNode, Membership};
use crate::store::RaftStore;

/// After this, [`Members::finish_change`] takes over.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Names the standby that should take the vote of a voter that is being removed. Must not block.
pub type ChooseSuccessor = Arc<dyn Fn(MemberId) -> Option<MemberId> + Send + Sync>;

/// Learners that get a vote, and a voter that becomes a standby, in one change.
#[derive(Clone, Debug, Default)]
pub struct VoterChange {
    /// The voters on which the decision rests.
    pub before: BTreeSet<MemberId>,
    pub incoming: Vec<MemberId>,
    pub outgoing: Option<MemberId>,
    pub is_unfit: bool,
}

pub(super) fn is_standby(membership: &Membership, id: MemberId) -> bool {
    membership.get_node(&id).is_some_and(|info| info.standby)
        && membership.voter_ids().all(|voter| voter != id)
}

/// Whether the outgoing voter of a joint configuration stays as a standby, as opposed to being removed.
pub(super) fn keeps_outgoing(membership: &Membership) -> bool {
    let [old, new] = membership.get_joint_config().as_slice() else { return false };
    old.difference(new).any(|id| membership.get_node(id).is_some_and(|info| info.standby))
}

fn timed_out(_: Elapsed) -> AdminError {
    AdminError::Unknown("timed out waiting for a quorum to commit the change".into())
}

impl RaftStore {
    /// Carries out a change that this master has decided on as the leader of `term`.
    ///
    /// # Errors
    /// If the term or the voters have changed since, or the new voters do not respond.
    pub async fn change_voters(&self, term: Term, change: VoterChange) -> Result<(), StoreError> {
        let changed = async {
            let _changing = self.members.begin().await?;
            self.check_leads(term)?;
            self.members.change_voters(change).await
        };
        Box::pin(changed).await.map_err(|error| error.into_store(None))
    }

    /// Like [`quorate_store::Store::member_remove`], but never forwarded to a later leader.
    ///
    /// # Errors
    /// Also if this master no longer leads in `term`.
    pub async fn remove_as_leader(&self, term: Term, id: MemberId) -> Result<(), StoreError> {
        self.change_as_leader(term, Change::Remove(id)).await
    }

    /// Like [`quorate_store::Store::transfer_leadership`], but never deposes a later leader.
    ///
    /// # Errors
    /// Also if this master no longer leads in `term`.
    pub async fn transfer_as_leader(&self, term: Term, to: MemberId) -> Result<(), StoreError> {
        self.change_as_leader(term, Change::TransferLeader(to)).await
    }

    async fn change_as_leader(&self, term: Term, change: Change) -> Result<(), StoreError> {
        let changed = async {
            self.check_leads(term)?;
            let changed =
                timeout(self.peers.timers.scale(CHANGE_TIMEOUT), self.members.change(change));
            changed.await.map_err(timed_out)?.map(drop)
        };
        Box::pin(changed).await.map_err(|error| error.into_store(None))
    }

    fn check_leads(&self, term: Term) -> Result<(), AdminError> {
        (self.leadership.borrow().ready == Some(term)).then_some(()).ok_or(AdminError::NotLeader)
    }

    /// Only the first call has an effect.
    pub fn choose_successors_with(&self, choose: ChooseSuccessor) {
        self.members.choose_successor.get_or_init(|| choose);
    }
}

impl Members {
    /// Gives the vote of a member that is being removed to a standby. Returns false if none is ready.
    /// The caller holds the membership change lock.
    pub(super) async fn pass_vote_on(
        &self,
        voter: MemberId,
        before: BTreeSet<MemberId>,
    ) -> Result<bool, AdminError> {
        let Some(standby) = self.choose_successor.get().and_then(|choose| choose(voter)) else {
            return Ok(false);
        };
        let (incoming, outgoing) = (vec![standby], Some(voter));
        match self.change_voters(VoterChange { before, incoming, outgoing, is_unfit: false }).await
        {
            Err(AdminError::Membership(_) | AdminError::NotFound(_)) => Ok(false),
            changed => changed.map(|()| true),
        }
    }

    /// The caller holds the membership change lock.
    async fn change_voters(&self, change: VoterChange) -> Result<(), AdminError> {
        let VoterChange { before, incoming, outgoing, is_unfit } = change;
        let stored = self.metrics().membership_config;
        let membership = stored.membership();
        if *membership.get_joint_config() != [before.clone()] {
            return Err(AdminError::InProgress);
        }
        let node = |id: MemberId| membership.get_node(&id).ok_or(AdminError::NotFound(id));
        for id in &incoming {
            if before.contains(id) || self.count_answering(&[*id]).await == 0 {
                let name = display_name(*id, node(*id)?);
                return Err(AdminError::Membership(format!("{name} is not ready to vote")));
            }
        }
        let after: Vec<_> =
            before.into_iter().filter(|id| Some(*id) != outgoing).chain(incoming).collect();
        if self.count_answering(&after).await <= after.len() / 2 {
            return Err(AdminError::Membership("the new voters would have no quorum".into()));
        }
        // The joint entry already carries this, so it holds even if a later leader completes the change.
        let mut demoted = BTreeMap::new();
        if let Some(id) = outgoing {
            let old = MemberInfo::clone(node(id)?);
            let info = MemberInfo { standby: true, promote: false, was_unfit: is_unfit, ..old };
            demoted.insert(id, MemberNode::new(info));
        }
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::SetNodes(demoted),
            ChangeMembers::ReplaceAllVoters(after.into_iter().collect()),
        ]);
        let unchanged =
            Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() };
        let changed = Box::pin(self.raft.change_membership_if(change, true, [unchanged]));
        let changed = timeout(self.peers.timers.scale(CHANGE_TIMEOUT), changed).await;
        changed.map_err(timed_out)??;
        Ok(())
    }
}
