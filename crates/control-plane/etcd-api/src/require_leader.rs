//! etcd's "require leader" (`hasleader`) option for streams.

use quorate_registry::{LeaderLossSignal, has_leader};
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::{Etcd, error};

/// Metadata key, set to "true" by clients that want an error when there is no leader (etcd:
/// `rpctypes.MetadataRequireLeaderKey`).
const REQUIRE_LEADER_KEY: &str = "hasleader";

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
        Ok(self.leader_monitor.subscribe())
    }
}
