//! Erasure: removes compacted values from all of a member's files, so that they cannot be recovered
//! from them.
//!
//! Ordinary maintenance frees the same data, but only when that is worth the I/O. A value lives on
//! in the Raft log and its WAL, in state files that have not been rewritten, in the Raft
//! snapshot, whose hard links keep replaced files, and in files that a repair has set aside.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use quorate_store::{Store as _, StoreError};
use tokio::time::Instant;

use crate::disk::files;
use crate::maintenance::log_purge::{index, replicated};
use crate::recovery::repair::refill::SET_ASIDE;
use crate::store::RaftStore;

/// Timeout of each wait: for a snapshot, for lagging members, and for readers of an old state.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl RaftStore {
    /// Implements [`quorate_store::Store::erase_compacted`].
    pub(crate) async fn erase(&self) -> Result<(), StoreError> {
        // The files that were set aside may be needed until this member has caught up.
        self.read_revision().await?;
        self.swept(self.state.machine.compact_revision()).await?;
        let sequence = self.state.backend.sequence();
        self.purge_applied_log().await?;
        let (log, set_aside) = (self.log.clone(), self.data_dir.join(SET_ASIDE));
        self.blocking(move |_| {
            log.compact_files()
                .and_then(|()| files::remove(&set_aside))
                .map_err(|e| StoreError::Internal(e.to_string()))
        })
        .await?;
        // RocksDB retains data that is visible to an open view, such as a running backup's.
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.state.backend.has_view_before(sequence) {
            self.pause(deadline, "a snapshot or a check of the state to finish").await?;
        }
        self.defragment().await
    }

    /// Purges every log entry applied so far.
    async fn purge_applied_log(&self) -> Result<(), StoreError> {
        let Some(applied) = self.state.next_index().checked_sub(1) else { return Ok(()) };
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let (snapshot, purged) = {
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow_watched();
                (index(metrics.snapshot), index(metrics.purged))
            };
            if purged >= applied {
                return Ok(());
            }
            let requested = if snapshot < applied {
                self.raft.trigger().snapshot().await
            } else if replicated(&self.raft, &self.peers) >= applied {
                self.raft.trigger().purge_log(applied).await
            } else {
                // Wait: purging now would force a slightly lagging member to fetch a whole
                // snapshot.
                Ok(())
            };
            requested.map_err(|error| StoreError::Internal(error.to_string()))?;
            self.pause(deadline, "the Raft log to be replicated and purged").await?;
        }
    }

    async fn pause(&self, deadline: Instant, awaited: &str) -> Result<(), StoreError> {
        let unavailable = |reason| Err(StoreError::Unavailable { reason, leader: None });
        if Instant::now() >= deadline {
            return unavailable(format!("timed out waiting for {awaited}"));
        }
        match self.cancel.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await {
            Some(()) => Ok(()),
            None => unavailable("this master is shutting down".to_owned()),
        }
    }
}

#[cfg(test)]
#[path = "erase_test.rs"]
mod tests;
