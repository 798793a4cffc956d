//! Resolution of a doubt: entries that this member may have acknowledged, and lacks.
//!
//! Usually a leader sends them or their replacements, and the log clears the doubt. This task is for
//! when no leader can be elected without this member's vote, or the record of that vote is lost.

use std::io;
use std::sync::Arc;

use openraft::raft::VoteRequest;
use quorate_store::Term;

use super::refill::REBUILT_MARKER;
use super::survey::{SURVEY_INTERVAL, Surveyor, Verdict};
use crate::log::{DoubtWriter, Promise};
use crate::membership::epoch::NO_MEMBER;
use crate::raft::read_state::read_state;
use crate::raft::types::{LogId, Vote};
use crate::store::RaftStore;

pub(crate) const IN_DOUBT: &str = "its log may lack entries that it acknowledged";
pub(super) const LOST_EXTENT: &str = "log.extent is missing or damaged";

/// Background task that runs until this member has no doubt.
pub(crate) async fn resolve(store: Arc<RaftStore>, mut surveyor: Surveyor, log: DoubtWriter) {
    while let Some(doubt) = store.guard.doubt() {
        let (survey, own) = (surveyor.survey().await, store.log.last());
        let obstacle = match survey.judge(own, doubt) {
            Verdict::Held => survey.holder(doubt.possible),
            Verdict::Undecided => survey.obstacle(doubt.possible, "see `quorate recover --help`"),
            Verdict::Lost => survey.obstacle(doubt.certain, &surveyor.restore_advice()),
            Verdict::Uncommitted { last, is_torn } => {
                let lowered = async {
                    if is_torn {
                        report_possible_loss(&store, last, doubt)?;
                    }
                    if doubt.is_unknown() {
                        abstain_until(&store, survey.term()).await?;
                        report_lost_extent(&store)?;
                    }
                    log.lower(last).await
                };
                if let Err(error) = lowered.await {
                    return store.fatal.signal(format!("failed to settle the log's end: {error}"));
                }
                store.admitted.send_replace(true);
                continue;
            }
        };
        store.report_damage(format!("{IN_DOUBT}; {obstacle}"));
        tokio::time::sleep(SURVEY_INTERVAL).await;
    }
    tracing::info!("settled the end of the log; taking part in elections again");
}

fn report_lost_extent(store: &RaftStore) -> io::Result<()> {
    // A refill has just counted the same incident.
    if store.data_dir.join(REBUILT_MARKER).exists() {
        return Ok(());
    }
    tracing::warn!(damage = LOST_EXTENT, "repaired damaged data");
    store.journal.record_repair(LOST_EXTENT.into()).map_err(io::Error::other)
}

fn report_possible_loss(store: &RaftStore, last: Option<LogId>, doubt: Promise) -> io::Result<()> {
    let index = last.map_or(0, |id| id.index);
    let cause = match doubt.is_unknown() {
        true => "log.extent was missing or damaged, so the end of the log could not be verified",
        false => "an incomplete last write was cut off, which is harmless after a power loss",
    };
    tracing::warn!(index, cause, "possible loss of writes after this log entry");
    let warning = format!("possible loss of writes after log entry {index}: {cause}");
    store.journal.record_possible_loss(warning).map_err(io::Error::other)
}

/// Votes for nobody in `term`, in place of any vote up to then that this member has forgotten.
async fn abstain_until(store: &RaftStore, term: Term) -> io::Result<()> {
    let read = read_state(&store.raft, |state| (*state.vote_ref(), state.log_ids.last().copied()));
    let (own, last_log_id) = read.await.map_err(io::Error::other)?;
    if own.leader_id.term < term {
        let vote = Vote::new(term, NO_MEMBER);
        let request = VoteRequest { vote, last_log_id, leadership_transfer_from: Some(own) };
        if !store.raft.vote(request).await.map_err(io::Error::other)?.vote_granted {
            return Err(io::Error::other("Raft refused to raise the term"));
        }
    }
    Ok(())
}
