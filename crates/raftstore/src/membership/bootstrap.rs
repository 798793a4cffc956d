//! Cluster bootstrap and join: decides whether a master with an empty data directory is new or has
//! lost its disk. Also detects that this member was removed.
//!
//! A member that lost its disk has forgotten its votes and the entries it acknowledged. If it
//! rejoined under its old ID, a term could get two leaders and acknowledged writes could be lost.
//! So every member registers a random instance ID, chosen when its directory was created, in the
//! replicated state. A master with an empty directory neither votes nor accepts entries until
//! enough peers confirm that its member ID was never registered.
//!
//! A cluster is bootstrapped only when *every* initial member reports that it has no data: a
//! majority of empty disks proves nothing about the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer as pb;
use quorate_store::{
    Command, CommandKind, MemberId, NewMember, RegisterRequest, Store as _, StoreError,
};
use tokio::time::Instant;

use crate::error::RaftStoreError;
use crate::membership::epoch::{self, NO_MEMBER};
use crate::membership::probe::query_states;
use crate::membership::update::publish_urls;
use crate::membership::voters::is_standby;
use crate::options::InitialMember;
use crate::peer::Peers;
use crate::raft::codec::membership_from;
use crate::raft::latest_membership;
use crate::raft::types::MemberNode;
use crate::store::RaftStore;

/// Delay between two polls of the other masters.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The poll interval after a long wait.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// At bootstrap, how long the first master waits for a majority to be ready to vote. An election
/// started before that would only waste an election timeout.
pub(crate) const BOOTSTRAP_WAIT: Duration = Duration::from_secs(3);
/// How long a joining master waits to appear in a peer's membership, from the first response.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a member checks whether it was removed.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(3);
const EMPTY_DIRECTORY: &str = "it does not vote, because its data directory is empty and too few \
    masters have answered to tell whether it has lost data that they have. Start all of \
    --initial-masters; if its disk is only unmounted, mount it and restart it";

/// What the peers' states imply for a master with an empty directory.
#[derive(Debug, PartialEq, Eq)]
enum JoinDecision {
    /// Too few peers have responded.
    Undecided,
    /// No member has ever registered, so the cluster needs bootstrapping.
    NoCluster,
    /// The cluster exists, and this member has never registered.
    New,
    /// The cluster exists, and this member registered with an earlier data directory.
    DataLost,
    /// The cluster exists, and this master is not a member.
    NotMember,
}

/// The state reported by another master.
struct PeerState {
    id: MemberId,
    instances: Vec<pb::Instance>,
    voters: Vec<MemberId>,
    members: Vec<MemberId>,
    /// Whether the peer takes part in elections.
    admitted: bool,
    /// Whether the peer knows that the cluster exists, even if it has applied nothing yet.
    knows_cluster: bool,
}

impl PeerState {
    fn new(reply: pb::StateReply) -> Self {
        let membership = membership_from(reply.membership.unwrap_or_default()).unwrap_or_default();
        Self {
            id: reply.member,
            admitted: reply.admitted,
            // Entry 0 is the first membership; any other was written by an elected leader.
            knows_cluster: reply.joins || reply.last.is_some_and(|last| last.index > 0),
            instances: reply.instances,
            voters: membership.voter_ids().collect(),
            members: membership.nodes().map(|(id, _)| *id).collect(),
        }
    }
}

/// Decides from the peers' states. `members` is the size of the initial membership. `exists` means
/// that the cluster is known to exist, even if none of its members responds.
fn judge(id: MemberId, members: usize, exists: bool, answers: &[PeerState]) -> JoinDecision {
    // A registered member has seen a leader, so its lost log held at least a vote.
    if answers.iter().flat_map(|answer| &answer.instances).any(|known| known.member == id) {
        return JoinDecision::DataLost;
    }
    // Only peers that have applied a registration are trusted for the membership.
    let formed: Vec<_> = answers.iter().filter(|answer| !answer.instances.is_empty()).collect();
    if formed.is_empty() {
        // Joining masters have no data either, but they know that the cluster exists.
        let none = !exists && answers.iter().all(|answer| !answer.knows_cluster);
        return if none && answers.len() + 1 >= members {
            JoinDecision::NoCluster
        } else {
            JoinDecision::Undecided
        };
    }
    // A registration is stored on a quorum. Require enough responses to intersect every quorum,
    // including those that this member was part of.
    let voters = formed.iter().map(|answer| answer.voters.len()).max().unwrap_or(members);
    let others = formed.iter().flat_map(|a| &a.voters).any(|voter| *voter == id);
    let quorum = voters / 2 + 1;
    let needed = if others { voters - quorum + 1 } else { quorum };
    if answers.len() < needed.min(voters.saturating_sub(1)).max(1) {
        return JoinDecision::Undecided;
    }
    match formed.iter().any(|answer| answer.members.contains(&id)) {
        true => JoinDecision::New,
        false => JoinDecision::NotMember,
    }
}

/// Asks the existing members for the ID assigned to a joining master.
///
/// # Errors
/// If no responding member lists this master within the timeout.
pub(crate) async fn find_id(
    peers: &Peers,
    name: &str,
    nodes: &BTreeMap<MemberId, MemberNode>,
) -> Result<MemberId, RaftStoreError> {
    let own = nodes.values().find(|info| info.name == name);
    let own_url = own.map(|info| info.peer_url.clone()).unwrap_or_default();
    let (mut deadline, mut told) = (None, false);
    loop {
        let replies = query_states(peers, NO_MEMBER, nodes).await;
        let (heard, now) = (!replies.is_empty(), Instant::now());
        if let Some(id) = own_id(name, &own_url, replies) {
            return Ok(id);
        }
        // Start the timeout at the first response: silence does not show that this master is not a
        // member.
        if heard && now >= *deadline.get_or_insert(now + JOIN_TIMEOUT) {
            return Err(RaftStoreError::NotMember { name: name.into() });
        }
        if !heard && !told {
            told = true;
            tracing::warn!("no cluster member is reachable yet; waiting to join");
        }
        tokio::time::sleep(SLOW_POLL_INTERVAL).await;
    }
}

/// The ID of the member called `name`. A member added without a name, as etcd clients do, is
/// matched by its peer URL. A member with that URL but another name is ignored: it is a removed
/// predecessor that a lagging master still lists.
fn own_id(name: &str, own_url: &str, mut replies: Vec<pb::StateReply>) -> Option<MemberId> {
    replies
        .sort_by_key(|reply| std::cmp::Reverse((epoch::of(reply.member), reply.membership_index)));
    let memberships = replies.into_iter().filter_map(|reply| reply.membership);
    let members: Vec<_> = memberships.flat_map(|membership| membership.members).collect();
    let named = members.iter().find(|member| member.name == name);
    let unnamed = |member: &&pb::Member| member.name.is_empty() && member.peer_url == own_url;
    named.or_else(|| members.iter().find(unnamed)).map(|member| member.id)
}

/// Background task for a master with an empty directory. Lets it join Raft once that is safe, and
/// bootstraps the cluster if none exists and this is the first initial member.
pub(crate) async fn admit(store: Arc<RaftStore>, nodes: BTreeMap<MemberId, MemberNode>) {
    let begin = Instant::now();
    let first = nodes.first_key_value().is_some_and(|(id, _)| *id == store.id);
    let name = nodes.get(&store.id).map(|info| info.name.clone()).unwrap_or_default();
    let mut told = false;
    loop {
        let mut replies = query_states(&store.peers, store.id, &nodes).await;
        // A damaged master may have lost this member's registration.
        replies.retain(|reply| !reply.corrupt && is_evidence(reply, store.id));
        let answers: Vec<_> = replies.into_iter().map(PeerState::new).collect();
        let late = begin.elapsed() >= BOOTSTRAP_WAIT;
        match judge(store.id, nodes.len(), store.joins, &answers) {
            JoinDecision::NoCluster if first && !late && !majority_votes(&answers, nodes.len()) => {
            }
            JoinDecision::NoCluster => return form(&store, first.then_some(nodes)).await,
            JoinDecision::New => {
                tracing::info!("joining the cluster as a new member");
                return take_part(&store);
            }
            JoinDecision::DataLost => {
                return store.fatal.signal(RaftStoreError::LostData { name }.to_string());
            }
            JoinDecision::NotMember => {
                return store.fatal.signal(RaftStoreError::NotMember { name }.to_string());
            }
            JoinDecision::Undecided if late && !told => {
                told = true;
                *store.vote_withheld.lock() = Some(EMPTY_DIRECTORY.to_owned());
                tracing::warn!(
                    answers = answers.len(),
                    "data directory is empty; waiting for the other masters (bootstrapping a \
                     cluster needs all of --initial-masters, joining one needs a quorum)"
                );
            }
            JoinDecision::Undecided => {}
        }
        tokio::time::sleep(if late { SLOW_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// A standby is in no quorum, so it can show that `id` has registered, but not that it never has.
fn is_evidence(reply: &pb::StateReply, id: MemberId) -> bool {
    let members = membership_from(reply.membership.clone().unwrap_or_default()).unwrap_or_default();
    !is_standby(&members, reply.member) || reply.instances.iter().any(|known| known.member == id)
}

fn majority_votes(answers: &[PeerState], members: usize) -> bool {
    (answers.iter().filter(|answer| answer.admitted).count() + 1) * 2 > members
}

fn take_part(store: &RaftStore) {
    *store.vote_withheld.lock() = None;
    store.admitted.send_replace(true);
}

async fn form(store: &RaftStore, nodes: Option<BTreeMap<MemberId, MemberNode>>) {
    take_part(store);
    let Some(nodes) = nodes else { return };
    match store.raft.initialize(nodes).await {
        Ok(()) => tracing::info!("bootstrapped the cluster"),
        Err(error) => tracing::warn!(%error, "failed to bootstrap the cluster"),
    }
}

/// Background task that registers this member's instance ID once per process start, which also
/// detects a replaced data directory. Then publishes the name and URLs in `own`, because etcd
/// clients add members without a name or client URL.
pub(crate) async fn register(store: Arc<RaftStore>, own: Option<InitialMember>) {
    let request = RegisterRequest { member: store.id, instance: store.identity.lock().instance };
    loop {
        let mut leadership = store.leadership.subscribe();
        // Cannot fail: the store owns the sender.
        let _ = leadership.wait_for(|leadership| leadership.leader.is_some()).await;
        match store.propose(Command::from(CommandKind::Register(request))).await {
            Ok(_) => break,
            Err(StoreError::Membership(_)) => {
                let name = store.name.clone();
                return store.fatal.signal(RaftStoreError::LostData { name }.to_string());
            }
            Err(error) => tracing::debug!(%error, "failed to register this member; retrying"),
        }
        tokio::time::sleep(SLOW_POLL_INTERVAL).await;
    }
    let Some(InitialMember { name, peer_url, client_url }) = own else { return };
    let named = NewMember { name, peer_url, client_url, learner: false };
    while store.is_named() != Some(true) {
        if store.is_named().is_some()
            && let Err(error) = store.member_add(named.clone()).await
        {
            tracing::warn!(%error, "failed to publish this member's name; retrying");
        }
        tokio::time::sleep(SLOW_POLL_INTERVAL).await;
    }
    publish_urls(&store, &named).await;
}

/// Whether a majority of the voters do not list member `id`.
fn is_removed(id: MemberId, answers: &[PeerState]) -> bool {
    let without =
        answers.iter().filter(|it| it.voters.contains(&it.id) && !it.members.contains(&id));
    let voters = answers.iter().map(|answer| answer.voters.len()).max().unwrap_or(0);
    without.count() * 2 > voters
}

/// Background task that polls peers to detect that this member was removed, since a removed member
/// receives no messages. It starts immediately and also runs on a leader, because members fenced
/// off by a recovery may form a majority among themselves.
pub(crate) async fn notice_removal(store: Arc<RaftStore>, name: String) {
    let mut missed = 0;
    loop {
        let stored = latest_membership(&store.raft);
        let nodes: BTreeMap<_, _> = stored.nodes().map(|(id, info)| (*id, info.clone())).collect();
        let applied = store.state.membership_index();
        let replies = query_states(&store.peers, store.id, &nodes).await;
        if store.peers.is_revoked() {
            return exit_as_revoked(&store);
        }
        let given_up = replies.iter().any(|reply| epoch::of(reply.member) > epoch::of(store.id));
        let newer = replies.into_iter().filter(|reply| reply.membership_index >= applied);
        let answers: Vec<_> = newer.map(PeerState::new).collect();
        // Require a majority twice in a row: a lagging peer may not have applied this member's
        // addition yet.
        missed =
            if is_removed(store.id, &answers) && !store.raft.is_leader() { missed + 1 } else { 0 };
        if given_up || missed == 2 {
            if let Err(error) =
                std::fs::write(store.data_dir.join(crate::disk::identity::REMOVED), "")
            {
                tracing::warn!(%error, "failed to write the member-removed marker");
            }
            return store.fatal.signal(RaftStoreError::Removed { name }.to_string());
        }
        tokio::time::sleep(REMOVAL_CHECK_INTERVAL).await;
    }
}

/// Removal revokes a master's certificate, after which peers refuse its queries. Writes no marker: the
/// data is still valid if only the certificate needs replacing.
pub(crate) fn exit_as_revoked(store: &RaftStore) {
    let removed = RaftStoreError::Removed { name: store.name.clone() };
    store.fatal.signal(format!("this master's certificate is revoked: {removed}"));
}

#[cfg(test)]
#[path = "bootstrap_test.rs"]
mod tests;
