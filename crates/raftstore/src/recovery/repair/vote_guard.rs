//! Vote guard: keeps a member that may have lost entries from electing a leader that lacks them.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use super::survey::{STATE_QUERY_TIMEOUT, SURVEY_INTERVAL};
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
    let mut witnessed = None;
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
        let applied = replies.iter().map(|(_, reply)| reply.applied.map(log_id_from));
        witnessed = applied.fold(witnessed, Ord::max);
        *store.guard.witnessed.lock() = witnessed;
        tokio::time::sleep(SURVEY_INTERVAL).await;
    }
    *store.guard.witnessed.lock() = None;
}
