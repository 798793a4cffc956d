//! Lease renewal and expiry on the leader. TTLs are tracked in its memory; revocations go through
//! the Raft log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::peer as pb;
use quorate_store::{
    Command, CommandKind, LeaseId, LeaseRevokeRequest, Lessor, NotLeading, Revocation, Term,
};
use tokio::time::Instant;
use tonic::Status;

use crate::reads::ReadIndex;
use crate::write::forward::LocalProposer;
use crate::write::outcome::ProposeError;

/// Serves lease requests while this master is the leader.
#[derive(Clone)]
pub(crate) struct Leases {
    pub lessor: Arc<Lessor>,
    pub reads: ReadIndex,
}

impl Leases {
    /// Renews a lease if requested, and returns its remaining TTL.
    pub(crate) async fn handle(&self, request: pb::LeaseRequest) -> Result<pb::LeaseReply, Status> {
        let not_leading = |NotLeading| Status::unavailable("this master is not the leader");
        if request.renew {
            self.lessor.renew(request.id).await.map_err(not_leading)?;
        }
        let found = self.lessor.remaining(request.id).map_err(not_leading)?;
        // Confirm leadership last: a newer leader may already be counting down the TTL, and would
        // expire the lease sooner than this reply promises.
        self.reads.leader_index().await.map_err(Status::unavailable)?;
        Ok(match found {
            None => pb::LeaseReply::default(),
            Some((granted_ttl_seconds, left)) => pb::LeaseReply {
                found: true,
                granted_ttl_seconds,
                left_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
            },
        })
    }
}

/// Background task that proposes revocation of expired leases while this master is the leader.
pub(crate) async fn expire(lessor: Arc<Lessor>, proposer: Arc<LocalProposer>, timeout: Duration) {
    let revoke = |id: LeaseId, fence: Term| {
        let revoke = CommandKind::LeaseRevoke(LeaseRevokeRequest { id });
        let command = Command { fence, ..revoke.into() };
        let command: Bytes = command.encode_to_vec().into();
        let proposer = Arc::clone(&proposer);
        async move {
            match proposer.propose(command, Instant::now() + timeout).await {
                // If `apply` rejects the command, the lease is already gone or the term has ended.
                Ok(_) => Revocation::Done,
                Err(ProposeError::NotLeader) => Revocation::NotProposed,
                Err(error) => {
                    tracing::warn!(
                        lease = id,
                        ?error,
                        "failed to revoke an expired lease; retrying"
                    );
                    match error {
                        ProposeError::Unknown(_) => Revocation::Unknown,
                        _ => Revocation::NotProposed,
                    }
                }
            }
        }
    };
    lessor.expire(revoke).await;
}
