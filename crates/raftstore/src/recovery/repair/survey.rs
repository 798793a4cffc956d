//! Survey of the other members, which decides about entries that this member may have lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer as pb;
use quorate_store::{MemberId, Term};

use crate::disk::identity::Identity;
use crate::log::Promise;
use crate::options::{FindBackup, Options};
use crate::peer::Peers;
use crate::raft::codec::{log_id_from, membership_from};
use crate::raft::types::{LogId, MemberNode};

pub(super) const SURVEY_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const STATE_QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks the other members for their state, without relying on this member's log or state.
pub(crate) struct Surveyor {
    pub peers: Arc<Peers>,
    id: MemberId,
    voters: BTreeMap<MemberId, MemberNode>,
    learners: BTreeMap<MemberId, MemberNode>,
    find_backup: FindBackup,
}

#[derive(Default)]
pub(super) struct Survey {
    /// The voters' answers. Only they can prove that an entry was never committed.
    pub answers: Vec<(MemberNode, pb::StateReply)>,
    /// The learners' answers. What a learner has applied is committed, and can be copied.
    pub learners: Vec<(MemberNode, pb::StateReply)>,
    /// The names of the voters that did not answer, or have an empty directory.
    pub silent: Vec<String>,
    id: MemberId,
    /// The voters of the newest membership that a peer has applied; if that is joint, the new ones.
    newest_voters: Vec<MemberId>,
}

/// What has become of the entries that a member lacks.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Another voter has them or a learner has applied them, or later ones that replace them.
    Held,
    /// A silent voter may have them.
    Undecided,
    /// Nothing after `last` is held, and no quorum is known to have synced it. If `is_torn`, a
    /// quorum was writing it, as when all lose power.
    Uncommitted { last: Option<LogId>, is_torn: bool },
    /// A quorum has synced and lost them.
    Lost,
}

impl Surveyor {
    pub(crate) fn new(identity: &Identity, options: &Options, peers: Arc<Peers>) -> Self {
        let (voters, learners) = identity
            .others(options)
            .into_iter()
            .partition(|(id, _)| identity.peers.iter().all(|peer| peer.id != *id || peer.voter));
        Self {
            peers,
            id: identity.member_id,
            voters,
            learners,
            find_backup: options.find_backup.clone(),
        }
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.voters.is_empty()
    }

    pub(super) async fn survey(&mut self) -> Survey {
        let asked: Vec<_> =
            self.voters.iter().chain(&self.learners).map(|(id, node)| (*id, node)).collect();
        let mut replies = self.peers.states(asked, STATE_QUERY_TIMEOUT).await;
        replies.retain(|(_, reply)| reply.admitted || reply.corrupt || reply.doubt.is_some());
        let promoted = self.follow_membership(&replies);
        let newest = replies.iter().map(|(_, reply)| reply).max_by_key(|it| it.membership_index);
        let set = newest.and_then(|reply| reply.membership.as_ref()?.configs.last());
        let newest_voters = set.map(|set| set.ids.clone()).unwrap_or_default();
        let mut survey = Survey { id: self.id, newest_voters, ..Survey::default() };
        for (id, node) in self.voters.iter().chain(&promoted) {
            match replies.iter().find(|(from, _)| from == id) {
                Some((_, reply)) => survey.answers.push((node.clone(), reply.clone())),
                None => survey.silent.push(node.name.clone()),
            }
        }
        for (id, reply) in replies {
            if let Some(node) = self.learners.get(&id).filter(|_| !promoted.contains_key(&id)) {
                survey.learners.push((node.clone(), reply));
            }
        }
        survey
    }

    /// The voters may have changed while this member was down. Only a working leader's list replaces
    /// the known one; any other may be older. Returns the learners that such a list has as voters.
    fn follow_membership(
        &mut self,
        replies: &[(MemberId, pb::StateReply)],
    ) -> BTreeMap<MemberId, MemberNode> {
        let leader = replies.iter().find(|(_, reply)| reply.leads);
        let Some((_, reply)) = leader.or(replies.iter().max_by_key(|(_, it)| it.membership_index))
        else {
            return BTreeMap::new();
        };
        let Some(Ok(members)) = reply.membership.clone().map(membership_from) else {
            return BTreeMap::new();
        };
        let others = members.voter_ids().filter(|id| *id != self.id);
        let others = others.filter_map(|id| Some((id, members.get_node(&id)?.clone())));
        if reply.leads {
            self.voters = others.collect();
            self.learners = members.nodes().map(|(id, node)| (*id, node.clone())).collect();
            self.learners.retain(|id, _| *id != self.id && !self.voters.contains_key(id));
            return BTreeMap::new();
        }
        let (promoted, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            others.partition(|(id, _)| self.learners.contains_key(id));
        // IDs only grow, so a higher one belongs to a member that has joined since.
        let newest = self.voters.keys().copied().fold(self.id, Ord::max);
        self.voters.extend(others.into_iter().filter(|(id, _)| *id > newest));
        let joined =
            members.nodes().filter(|(id, _)| **id > newest && !self.voters.contains_key(id));
        self.learners.extend(joined.map(|(id, node)| (*id, node.clone())));
        promoted
    }

    /// The last resort, for messages.
    pub(super) fn restore_advice(&self) -> String {
        let backup = match (self.find_backup.0)(self.peers.credentials.cluster().incarnation) {
            Some(path) => format!("the backup {}", path.display()),
            None => "a backup (this master has made none of this cluster)".to_owned(),
        };
        let recover = match self.is_alone() {
            true => "",
            false => "run `quorate recover` if any master is intact, or else ",
        };
        format!(
            "{recover}restore {backup} offline (docs/recovery.md, \"A master's data is corrupt\")"
        )
    }
}

impl Survey {
    /// The newest term in which another voter has voted.
    pub(super) fn term(&self) -> Term {
        let votes = self.answers.iter().filter_map(|(_, reply)| reply.vote);
        votes.map(|vote| vote.term).max().unwrap_or(0)
    }

    /// Judges `doubt` for a member that holds the entries up to `own`.
    pub(super) fn judge(&self, own: Option<LogId>, doubt: Promise) -> Verdict {
        let replies = || self.answers.iter().map(|(_, reply)| reply);
        // A learner cannot lead, so an entry that is only in its log reaches nobody.
        let applied = self.learners.iter().map(|(_, reply)| reply.applied);
        let held = replies().map(|reply| reply.last).chain(applied);
        let last = held.map(|id| id.map(log_id_from)).fold(own, Ord::max);
        if last >= doubt.possible {
            return Verdict::Held;
        }
        // A quorum of answers is not enough: a silent leader still counts the lost acknowledgement.
        if !self.silent.is_empty() {
            return Verdict::Undecided;
        }
        let quorum_had_more = |end: fn(Promise) -> Option<LogId>| {
            let others = replies().filter_map(|it| Some((it.member, Promise::from(it.doubt?))));
            let doubts = others.chain([(self.id, doubt)]).filter(|(_, doubt)| end(*doubt) > last);
            let ids: Vec<MemberId> = doubts.map(|(id, _)| id).collect();
            // Around a swap, the answers include a master that the quorum did not need.
            let voters = ids.iter().filter(|id| self.newest_voters.contains(id)).count();
            ids.len() * 2 > self.answers.len() + 1 || voters * 2 > self.newest_voters.len()
        };
        if quorum_had_more(|doubt| doubt.certain) {
            return Verdict::Lost;
        }
        Verdict::Uncommitted { last, is_torn: quorum_had_more(|doubt| doubt.possible) }
    }

    /// Who has the entries up to `end`, which are [`Verdict::Held`], and how this member gets them.
    pub(super) fn holder(&self, end: Option<LogId>) -> String {
        if let Some(voter) = with_entries(&self.answers, end) {
            return format!("it is receiving them from the other masters ({voter} has them)");
        }
        copy_from_standby(with_entries(&self.learners, end).unwrap_or_default())
    }

    /// Why a member that lacks the entries up to `end`, or a usable copy of the state, waits. With
    /// `last_resort` if waiting does not help.
    pub(super) fn obstacle(&self, end: Option<LogId>, last_resort: &str) -> String {
        let standby = end.and_then(|_| with_entries(&self.learners, end));
        let recover = standby.map(|name| {
            format!(
                "stop all masters and run `quorate recover` on {name}, whose log has the entries"
            )
        });
        let last_resort = recover.as_deref().unwrap_or(last_resort);
        if self.silent.is_empty() {
            let who = if recover.is_some() { "voter" } else { "master" };
            return format!("no {who} has an intact copy: {last_resort}");
        }
        let silent = self.silent.join(", ");
        let has_leader = self.answers.iter().any(|(_, reply)| reply.leads);
        let last_resort = if has_leader { "run `quorate members remove`" } else { last_resort };
        format!("waiting for {silent}: start all masters; if that is impossible, {last_resort}")
    }
}

/// The name of a member whose log or state reaches `end`.
fn with_entries(members: &[(MemberNode, pb::StateReply)], end: Option<LogId>) -> Option<&str> {
    let reaches = |id: Option<pb::LogId>| id.map(log_id_from) >= end;
    let found = members.iter().find(|(_, reply)| reaches(reply.last) || reaches(reply.applied));
    found.map(|(node, _)| node.name.as_str())
}

/// The remedy for a voter that lacks entries which only a learner is known to have.
pub(super) fn copy_from_standby(name: &str) -> String {
    format!(
        "{name} has them, but has no vote and cannot lead. Start any voter that is down; failing \
         that, restart one voter with --rebuild, which copies them from {name}, and then drop the \
         flag (docs/reference/repair.md)"
    )
}

#[cfg(test)]
#[path = "survey_test.rs"]
mod tests;
