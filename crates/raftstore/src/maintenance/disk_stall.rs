//! Hung disk detection. A master whose log write hangs still answers heartbeats, but cannot
//! contribute to a quorum. It reports the stall in its status and gives up leadership.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::store::RaftStore;

/// Consecutive checks, one per election timeout, that must find the same write in progress.
/// Counting checks rather than time keeps a process pause from looking like a hung disk.
const CHECKS: u32 = 5;

/// Background task that detects a hung log write.
pub(crate) async fn watch(store: Arc<RaftStore>, election: Duration) {
    let (mut last, mut checks) = (None, 0_u32);
    loop {
        tokio::time::sleep(election.max(Duration::from_secs(1))).await;
        let write = store.log.write_in_progress();
        checks = if write.is_some() && write == last { checks.saturating_add(1) } else { 0 };
        last = write;
        let stalled = checks >= CHECKS;
        match (store.disk_stalled.swap(stalled, Relaxed), stalled) {
            (false, true) => tracing::error!("raft log write has stalled; check the disk"),
            (true, false) => tracing::info!("raft log writes have resumed"),
            _ => {}
        }
        // A transfer briefly blocks writes, so wait before retrying a failed one.
        if stalled
            && checks.is_multiple_of(CHECKS)
            && let Err(error) = store.transfer_if_leader().await
        {
            tracing::warn!(%error, "failed to transfer leadership from a stalled disk");
        }
    }
}
