//! ReadIndex fast path for clusters in which the leader and one follower form a quorum.
//!
//! A read must see every write acknowledged before it arrived. The leader's commit index covers
//! those, unless a newer leader had been elected by then (Ongaro, "Consensus: Bridging Theory and
//! Practice", 6.4). That is ruled out if a quorum is still in the leader's term *after* the read
//! arrived. The leader need not send heartbeats to learn this: of three members, the leader and a
//! follower that sends its term with its request are a quorum. No clock is involved.

use std::collections::BTreeSet;

use openraft::ServerState;
use openraft::errors::Fatal;
use quorate_proto::peer::Confirmation;
use quorate_store::MemberId;

use crate::raft::Raft;
use crate::raft::read_state::read_state;
use crate::raft::types::{Membership, TypeConfig, Vote};

/// This member's ID and current term. Queries Raft directly, because its metrics may lag behind a
/// vote that it has already sent.
pub(crate) async fn confirmation(raft: &Raft) -> Result<Confirmation, Fatal<TypeConfig>> {
    let term = read_state(raft, |state| state.vote_ref().leader_id.term).await?;
    Ok(Confirmation { member: *raft.node_id(), term })
}

/// The read index for reads that arrived before `other` was generated. `None` if this member is not
/// the leader of that term, has committed nothing in it yet, or does not form a quorum with the
/// sender.
pub(crate) async fn confirmed_index(raft: &Raft, other: Confirmation) -> Option<u64> {
    let pair = [*raft.node_id(), other.member];
    let index = read_state(raft, move |state| {
        let leads = state.server_state == ServerState::Leader
            && *state.vote_ref() == Vote::new_committed(other.term, pair[0]);
        // A leader's commit index may be incomplete until it has committed an entry in its own
        // term.
        let committed = state.local_committed().filter(|id| id.leader_id.term == other.term)?;
        let members = [state.membership_state.committed(), state.membership_state.effective()];
        let enough = members.iter().all(|stored| is_quorum(stored.membership(), &pair));
        (leads && enough).then_some(committed.index)
    });
    index.await.ok().flatten()
}

/// Whether `some` includes a majority of the voters; in joint consensus, of both voter sets.
pub(crate) fn is_quorum(membership: &Membership, some: &[MemberId]) -> bool {
    let most = |voters: &BTreeSet<MemberId>| {
        2 * voters.iter().filter(|voter| some.contains(voter)).count() > voters.len()
    };
    membership.get_joint_config().iter().all(most)
}

#[cfg(test)]
#[path = "quorum_test.rs"]
mod tests;
