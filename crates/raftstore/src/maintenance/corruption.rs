//! Corruption handling: the periodic scrub of the local state, and this member's response to its
//! CORRUPT alarm.
//!
//! A corrupt member refuses requests until it is rebuilt from a peer ([`crate::rebuild()`]). Its
//! log is intact and may hold the only copy of a committed entry, in which case no other member can
//! be elected. So it campaigns as a last resort, and stays leader only until another member has
//! caught up.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_store::{Alarm, AlarmKind, Store as _};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::peer::failure_detector::silence;
use crate::raft::read_state::read_state;
use crate::recovery::rebuild;
use crate::store::RaftStore;

/// Delay before a failed step is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Background task that enforces this member's CORRUPT alarm and scrubs the state periodically.
pub(crate) async fn watch(store: Arc<RaftStore>, scrub_every: Duration, election: Duration) {
    let own = Alarm { member: store.id, kind: AlarmKind::Corrupt.into() };
    if rebuild::is_rebuilt(&store.data_dir) {
        clear_alarm(&store, own).await;
    }
    let mut alarms = store.alarms();
    let mut tick = interval_at(Instant::now() + scrub_every, scrub_every);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let on = alarms.borrow_and_update().contains(&own);
        set_corrupt(&store, on);
        if on {
            replicate_log_and_step_down(&store, election).await;
        }
        tokio::select! {
            // Cannot fail: the store owns the sender.
            _ = alarms.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if on => {}
            _ = tick.tick() => scrub(&store, own).await,
        }
    }
}

async fn clear_alarm(store: &RaftStore, own: Alarm) {
    // A rebuilt state is consistent, so it may be read while the alarm is being cleared.
    loop {
        match store.set_alarm(own, false).await {
            Ok(()) => return rebuild::forget_rebuilt(&store.data_dir),
            Err(error) => tracing::debug!(%error, "failed to clear the CORRUPT alarm; retrying"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn set_corrupt(store: &RaftStore, corrupt: bool) {
    if store.state.corrupt.swap(corrupt, Relaxed) == corrupt {
        return;
    }
    store.raft.runtime_config().elect(!corrupt);
    if !corrupt {
        tracing::info!("CORRUPT alarm cleared; serving requests again");
        return;
    }
    tracing::error!(
        "data corruption detected (CORRUPT); refusing requests until restarted with --rebuild"
    );
}

/// Transfers leadership if this member is the leader, or campaigns if no leader gets elected.
async fn replicate_log_and_step_down(store: &RaftStore, election: Duration) {
    if store.raft.is_leader() {
        if let Err(error) = store.transfer_if_leader().await {
            tracing::debug!(%error, "failed to transfer leadership");
        }
    } else if read_state(&store.raft, silence).await.is_ok_and(|time| time > election * 3 / 2) {
        // Use pre-vote, which fails while a leader exists. The call fails only if Raft has stopped.
        let _ = store.raft.trigger().elect(true).await;
    }
}

/// Reads the whole state and checks it against the hash maintained during apply.
async fn scrub(store: &RaftStore, own: Alarm) {
    match store.scrub().await {
        Ok(true) => tracing::debug!("scrub passed: state matches its content hash"),
        Ok(false) => {
            tracing::error!(
                "scrub found corruption: state on disk does not match its content hash"
            );
            if let Err(error) = store.set_alarm(own, true).await {
                tracing::warn!(%error, "failed to raise the CORRUPT alarm");
            }
        }
        // RocksDB checksum failures end up here.
        Err(error) => store.fatal.signal(format!("failed to read the state during scrub: {error}")),
    }
}
