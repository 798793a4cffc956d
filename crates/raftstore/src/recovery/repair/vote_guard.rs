//! Vote guard: keeps a member that may have lost entries from electing a leader that lacks them.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_proto::peer as pb;
use quorate_store::MemberId;
use tokio::sync::watch;
use tonic::Status;

use super::survey::{STATE_QUERY_TIMEOUT, SURVEY_INTERVAL, copy_from_standby};
use crate::log::{Promise, unbounded};
use crate::raft::codec::log_id_from;
use crate::raft::types::LogId;
use crate::store::RaftStore;

/// Checks every vote request that this member sends or receives.
#[derive(Clone)]
pub(crate) struct VoteGuard {
    pub doubt: watch::Receiver<Option<Promise>>,
    /// The last entry that a peer is known to have applied; unbounded until the peers were asked.
    witnessed: Arc<Mutex<Option<LogId>>>,
}

impl VoteGuard {
    /// If `awaits_witnesses`, no vote passes until [`ask_witnesses`] has run.
    pub(crate) fn new(doubt: watch::Receiver<Option<Promise>>, awaits_witnesses: bool) -> Self {
        Self { doubt, witnessed: Arc::new(Mutex::new(unbounded().filter(|_| awaits_witnesses))) }
    }

    pub(crate) fn doubt(&self) -> Option<Promise> {
        *self.doubt.borrow()
    }

    /// Admits a candidate whose log ends at `last`, if this member would have with nothing lost.
    pub(crate) fn check(&self, last: Option<LogId>) -> Result<(), Status> {
        if last < self.doubt().unwrap_or_default().possible.max(*self.witnessed.lock()) {
            return Err(Status::unavailable("the candidate may lack committed entries"));
        }
        Ok(())
    }
}

/// Background task that asks the peers what they have applied, until this member has first caught up.
/// A directory that was rolled back as a whole is consistent, so only they can show what it has lost.
pub(crate) async fn ask_witnesses(store: Arc<RaftStore>) {
    let mut witness = None;
    let mut caught_up = std::pin::pin!(async {
        while store.catch_up().await.is_err() {
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    });
    loop {
        let others = store.others();
        let asked = others.iter().map(|(id, node)| (*id, node));
        let replies = tokio::select! {
            replies = store.peers.states(asked, STATE_QUERY_TIMEOUT) => replies,
            () = &mut caught_up => break,
        };
        let applied = replies.iter().filter_map(|(id, it)| Some((log_id_from(it.applied?), *id)));
        witness = applied.max().max(witness);
        *store.guard.witnessed.lock() = witness.map(|(applied, _)| applied);
        *store.vote_withheld.lock() = witness.and_then(|it| why_withheld(&store, it, &replies));
        tokio::time::sleep(SURVEY_INTERVAL).await;
    }
    *store.guard.witnessed.lock() = None;
    *store.vote_withheld.lock() = None;
}

/// `None` unless this member is a voter, and refuses every voter that answers because of the witness.
fn why_withheld(
    store: &RaftStore,
    (applied, witness): (LogId, MemberId),
    replies: &[(MemberId, pb::StateReply)],
) -> Option<String> {
    let voters: Vec<_> = store.raft.voter_ids().collect();
    let is_electable = |(id, reply): &(MemberId, pb::StateReply)| {
        reply.leads || (voters.contains(id) && reply.last.map(log_id_from) >= Some(applied))
    };
    let own = store.log.last().max(store.state.position().0);
    if !voters.contains(&store.id) || own >= Some(applied) || replies.iter().any(is_electable) {
        return None;
    }
    let others = store.others();
    let name = others
        .iter()
        .find(|(id, _)| *id == witness)
        .map_or_else(|| format!("member {witness:x}"), |(_, node)| node.name.clone());
    let remedy = match replies.iter().any(|(id, _)| *id == witness) {
        true => copy_from_standby(&name),
        false => format!(
            "{name} has them, and no longer answers. Start it; if it is gone for good, restart this \
             master, which gives them up"
        ),
    };
    Some(format!(
        "it refuses its vote, because every voter that answers lacks committed writes, as after a \
         return to older disks: {remedy}"
    ))
}
