//! Leader check, and etcd's "require leader" (`hasleader`) option for streams. The check is a
//! linearizable read, because a partitioned master keeps reporting the last leader it knew.

use std::time::Duration;

use quorate_store::{Store, StoreError};
use tokio::sync::watch::Receiver;
use tokio::time::{interval, timeout};
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::{Etcd, error};

/// Metadata key, set to "true" by clients that want an error when there is no leader (etcd:
/// `rpctypes.MetadataRequireLeaderKey`).
const REQUIRE_LEADER_KEY: &str = "hasleader";
/// Timeout of one leader check, and the interval between checks.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Consecutive failed checks that close the streams that require a leader. As in etcd this outlasts
/// an election, because reopening all streams elsewhere costs more than a short stall.
const MAX_FAILED_CHECKS: u32 = 3;

/// Whether the store can currently reach a leader. Takes at most [`LEADER_CHECK_TIMEOUT`].
pub async fn has_leader(store: &dyn Store) -> bool {
    let asked = timeout(LEADER_CHECK_TIMEOUT, store.read_revision()).await;
    !matches!(asked, Err(_) | Ok(Err(StoreError::Unavailable { .. })))
}

/// Notifies a stream that the leader is lost. The default, for clients that do not require a
/// leader, never fires.
#[derive(Debug, Default)]
pub(crate) struct LeaderLossSignal(Option<Receiver<()>>);

impl LeaderLossSignal {
    /// Waits until the leader is lost. Cancel-safe.
    pub async fn lost(&mut self) {
        let lost = match &mut self.0 {
            Some(news) => news.changed().await.is_ok(),
            None => false,
        };
        if !lost {
            std::future::pending::<()>().await;
        }
    }
}

impl Etcd {
    /// Returns the leader-loss signal for a new stream.
    ///
    /// # Errors
    /// If the client requires a leader and there is none.
    pub(crate) async fn leader_loss(
        &self,
        metadata: &MetadataMap,
    ) -> Result<LeaderLossSignal, Status> {
        if metadata
            .get(REQUIRE_LEADER_KEY)
            .is_none_or(|wanted| wanted.as_encoded_bytes() != b"true")
        {
            return Ok(LeaderLossSignal::default());
        }
        if !has_leader(&*self.store).await {
            return Err(error::no_leader());
        }
        Ok(LeaderLossSignal(Some(self.leader_lost.subscribe())))
    }

    /// Task "etcd leader monitor": checks for a leader periodically while any stream requires one.
    /// Runs until shutdown.
    pub(crate) async fn monitor_leader(self) {
        let (mut failures, mut turns) = (0, interval(LEADER_CHECK_TIMEOUT));
        while self.cancel.run_until_cancelled(turns.tick()).await.is_some() {
            if self.leader_lost.receiver_count() == 0 || has_leader(&*self.store).await {
                failures = 0;
                continue;
            }
            failures += 1;
            if failures == MAX_FAILED_CHECKS {
                failures = 0;
                self.leader_lost.send_replace(());
            }
        }
    }
}
