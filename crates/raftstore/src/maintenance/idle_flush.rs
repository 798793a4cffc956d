//! Idle flush: frees the state's memtables after a burst of writes. RocksDB would keep them until
//! later writes have filled them.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::StoreError;

use crate::store::RaftStore;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The state is idle if fewer records than this were written between two checks.
const IDLE_RECORDS: u64 = 512;
/// Minimum number of records between two idle flushes, which keeps small files rare.
const MIN_RECORDS: u64 = 16_384;

/// RocksDB's sequence numbers at the last check and the last idle flush. Unlike a memtable's size,
/// they are repeatable in the simulator.
struct Progress {
    checked: u64,
    flushed: u64,
}

impl Progress {
    /// Records a check, and returns whether to flush.
    fn advance(&mut self, sequence: u64) -> bool {
        let is_due =
            sequence < self.checked + IDLE_RECORDS && sequence >= self.flushed + MIN_RECORDS;
        self.checked = sequence;
        if is_due {
            self.flushed = sequence;
        }
        is_due
    }
}

/// Background task of every member. It waits for a running flush, so the database is unused once it
/// returns.
pub(crate) async fn run(store: Arc<RaftStore>) {
    let start = store.state.backend.sequence();
    let mut progress = Progress { checked: start, flushed: start };
    while store.cancel.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        if !progress.advance(store.state.backend.sequence()) {
            continue;
        }
        let flush = store.blocking(|state| {
            state.backend.flush().map_err(|error| StoreError::Internal(error.to_string()))
        });
        if let Err(error) = flush.await {
            tracing::warn!(%error, "failed to flush the state");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_once_after_burst() {
        let mut progress = Progress { checked: 0, flushed: 0 };
        let due = [10, 20_000, 40_000, 40_010, 40_020].map(|sequence| progress.advance(sequence));
        assert_eq!(due, [false, false, false, true, false]);
    }
}
