//! Hung disk detection. A master whose log write does not return still answers heartbeats, but is no
//! part of a quorum. It says so in its status, and gives up leadership.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::store::RaftStore;

/// Checks, one per election timeout, that must find the same write in progress. Counting them keeps a
/// pause of the whole process from looking like a hung disk.
const CHECKS: u32 = 5;

/// The task "disk stall".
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
        // A transfer blocks writes for a moment, so a failed one is not repeated at once.
        if stalled
            && checks.is_multiple_of(CHECKS)
            && let Err(error) = store.transfer_if_leader().await
        {
            tracing::warn!(%error, "failed to transfer leadership from a stalled disk");
        }
    }
}
