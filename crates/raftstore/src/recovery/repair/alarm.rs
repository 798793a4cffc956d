//! A running member's response to its CORRUPT alarm, to a doubt and to a sign of damage.
//!
//! With the alarm it refuses requests, and stops for repair once an intact member leads. Until then
//! its log may hold the only copy of a committed entry, in which case no other member can be elected.
//! So it campaigns as a last resort, and stays leader only until another member has caught up.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_store::{Alarm, AlarmKind, MemberId, Store as _};

use super::doubt::IN_DOUBT;
use super::refill::REBUILT_MARKER;
use crate::peer::failure_detector::silence;
use crate::raft::read_state::read_state;
use crate::sign::Sign;
use crate::store::RaftStore;

/// Delay before a failed step is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(crate) fn corrupt_alarm(member: MemberId) -> Alarm {
    Alarm { member, kind: AlarmKind::Corrupt.into() }
}

/// Background task that decides whether this member serves requests and campaigns.
pub(crate) async fn watch(store: Arc<RaftStore>, election: Duration) {
    let (mut alarms, mut doubt) = (store.alarms(), store.guard.doubt.clone());
    loop {
        // The alarm in a state that was just copied refers to the replaced one.
        let is_alarmed = alarms.borrow_and_update().contains(&corrupt_alarm(store.id));
        let has_diverged = is_alarmed && !store.data_dir.join(REBUILT_MARKER).exists();
        let has_sign = store.fatal.sign().is_some();
        let is_corrupt = has_diverged || has_sign;
        store.state.corrupt.store(is_corrupt, Relaxed);
        let is_complete = doubt.borrow_and_update().is_none();
        // A leader needs its election timer to end a failed transfer.
        store.raft.runtime_config().elect(is_complete && (!is_corrupt || store.raft.is_leader()));
        if has_sign {
            store.restart.cancel();
        }
        if has_diverged {
            step_down_for_repair(&store, election).await;
        }
        tokio::select! {
            // These cannot fail: the store owns the senders.
            _ = alarms.changed() => {}
            _ = doubt.changed() => {}
            () = store.fatal.damaged(), if !has_sign => {}
            () = tokio::time::sleep(RETRY_DELAY), if is_alarmed => {}
        }
    }
}

async fn step_down_for_repair(store: &RaftStore, election: Duration) {
    if store.raft.is_leader() {
        if let Err(error) = store.transfer_if_leader().await {
            tracing::debug!(%error, "failed to transfer leadership");
        }
    } else if read_state(&store.raft, silence).await.is_ok_and(|time| time > election * 3 / 2) {
        // Use pre-vote, which fails while a leader exists. The call fails only if Raft has stopped.
        let _ = store.raft.trigger().elect(true).await;
    } else if let Ok(Ok(())) = tokio::time::timeout(election, store.catch_up()).await {
        // The alarms are current now, and not from a replay of the log.
        let has_alarm = |id| store.alarms().borrow().contains(&corrupt_alarm(id));
        let leader = store.leadership.borrow().leader.as_ref().map(|leader| leader.id);
        if has_alarm(store.id) && leader.is_some_and(|leader| !has_alarm(leader)) {
            store.fatal.signal_damage(Sign::Diverged);
        }
    }
}

/// Background task that clears the alarm of a member whose state was replaced.
pub(crate) async fn clear_after_refill(store: Arc<RaftStore>) {
    let marker = store.data_dir.join(REBUILT_MARKER);
    if !marker.exists() {
        return;
    }
    let clear = async || {
        store.set_alarm(corrupt_alarm(store.id), false).await?;
        store.catch_up().await
    };
    while let Err(error) = clear().await {
        tracing::debug!(%error, "failed to clear the CORRUPT alarm; retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    if let Err(error) = std::fs::remove_file(marker) {
        tracing::warn!(%error, "failed to remove the rebuilt marker file");
    }
}

impl RaftStore {
    /// Sets what `status` says about a quarantine or a doubt, and logs it if it has changed.
    pub(crate) fn report_damage(&self, detail: String) {
        let mut reported = self.damage.lock();
        if reported.as_ref() != Some(&detail) {
            tracing::warn!(detail, "this master's data needs repair (CORRUPT)");
            *reported = Some(detail);
        }
    }

    /// Why this member's data is not whole, if it is not.
    pub(crate) fn own_damage(&self) -> Option<String> {
        if self.is_quarantined || self.guard.doubt().is_some() {
            return Some(self.damage.lock().clone().unwrap_or_else(|| IN_DOUBT.to_owned()));
        }
        if let Some(sign) = self.fatal.sign() {
            return Some(format!("it is restarting to repair its data ({sign})"));
        }
        let is_alarmed = self.alarms().borrow().contains(&corrupt_alarm(self.id));
        is_alarmed
            .then(|| format!("{}; it repairs itself once an intact master leads", Sign::Diverged))
    }
}
