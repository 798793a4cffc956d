//! Survey of the other voters, which decides about entries that this member may have lost.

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

/// Asks the other voters for their state, without relying on this member's log or state.
pub(crate) struct Surveyor {
    pub peers: Arc<Peers>,
    id: MemberId,
    voters: BTreeMap<MemberId, MemberNode>,
    find_backup: FindBackup,
}

#[derive(Default)]
pub(super) struct Survey {
    pub answers: Vec<(MemberNode, pb::StateReply)>,
    /// The names of the voters that did not answer, or have an empty directory.
    pub silent: Vec<String>,
}

/// What has become of the entries that a member lacks.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Another voter has them, or later ones that replace them.
    Held,
    /// A silent voter may have them.
    Undecided,
    /// No voter has anything after `last`, and no quorum is known to have synced it. If `is_torn`, a
    /// quorum was writing it, as when all lose power.
    Uncommitted { last: Option<LogId>, is_torn: bool },
    /// A quorum has synced and lost them.
    Lost,
}

impl Surveyor {
    pub(crate) fn new(identity: &Identity, options: &Options, peers: Arc<Peers>) -> Self {
        let mut voters = identity.others(options);
        voters.retain(|id, _| identity.peers.iter().all(|peer| peer.id != *id || peer.voter));
        Self { peers, id: identity.member_id, voters, find_backup: options.find_backup.clone() }
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.voters.is_empty()
    }

    pub(super) async fn survey(&mut self) -> Survey {
        let asked = self.voters.iter().map(|(id, node)| (*id, node));
        let mut replies = self.peers.states(asked, STATE_QUERY_TIMEOUT).await;
        replies.retain(|(_, reply)| reply.admitted || reply.corrupt || reply.doubt.is_some());
        self.follow_membership(&replies);
        let mut survey = Survey::default();
        for (id, node) in &self.voters {
            match replies.iter().find(|(from, _)| from == id) {
                Some((_, reply)) => survey.answers.push((node.clone(), reply.clone())),
                None => survey.silent.push(node.name.clone()),
            }
        }
        survey
    }

    /// The voters may have changed while this member was down. Only a working leader's list replaces
    /// the known one; any other may be older.
    fn follow_membership(&mut self, replies: &[(MemberId, pb::StateReply)]) {
        let leader = replies.iter().find(|(_, reply)| reply.leads);
        let Some((_, reply)) = leader.or(replies.iter().max_by_key(|(_, it)| it.membership_index))
        else {
            return;
        };
        let Some(Ok(members)) = reply.membership.clone().map(membership_from) else { return };
        let others = members.voter_ids().filter(|id| *id != self.id);
        let others = others.filter_map(|id| Some((id, members.get_node(&id)?.clone())));
        if reply.leads {
            self.voters = others.collect();
        } else {
            // IDs only grow, so a higher one belongs to a member that has joined since.
            let newest = self.voters.keys().copied().fold(self.id, Ord::max);
            self.voters.extend(others.filter(|(id, _)| *id > newest));
        }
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
        let last = replies().map(|reply| reply.last.map(log_id_from)).fold(own, Ord::max);
        if last >= doubt.possible {
            return Verdict::Held;
        }
        // A quorum of answers is not enough: a silent leader still counts the lost acknowledgement.
        if !self.silent.is_empty() {
            return Verdict::Undecided;
        }
        let quorum_had_more = |end: fn(Promise) -> Option<LogId>| {
            let doubts =
                replies().filter_map(|reply| reply.doubt.map(Promise::from)).chain([doubt]);
            doubts.filter(|doubt| end(*doubt) > last).count() * 2 > self.answers.len() + 1
        };
        if quorum_had_more(|doubt| doubt.certain) {
            return Verdict::Lost;
        }
        Verdict::Uncommitted { last, is_torn: quorum_had_more(|doubt| doubt.possible) }
    }

    /// Why a member without a usable copy waits, with `last_resort` if waiting does not help.
    pub(super) fn obstacle(&self, last_resort: &str) -> String {
        if self.silent.is_empty() {
            return format!("no master has an intact copy: {last_resort}");
        }
        let silent = self.silent.join(", ");
        let has_leader = self.answers.iter().any(|(_, reply)| reply.leads);
        let last_resort = if has_leader { "run `quorate members remove`" } else { last_resort };
        format!("waiting for {silent}: start all masters; if that is impossible, {last_resort}")
    }
}

#[cfg(test)]
#[path = "survey_test.rs"]
mod tests;
