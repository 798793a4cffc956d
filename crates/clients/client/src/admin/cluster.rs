//! Cluster administration calls: status, membership, leadership transfer, snapshots, upgrades and
//! compaction.

use futures::future::join_all;
use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use tokio::time::timeout;
use tonic::{Code, Request};

use crate::error::{CERTIFICATE_REJECTED, Outcome, classify};
use crate::transport::call::RetryPolicy::{Idempotent, Safe, Unsafe};
use crate::transport::call::rpc;
use crate::{Client, ClientError};

impl Client {
    /// The view of whichever master answers first. Needs no quorum.
    pub async fn status(&self) -> Result<v1::StatusResponse, ClientError> {
        self.call("status", Safe, v1::StatusRequest {}, rpc!(ClusterClient::new, status)).await
    }

    /// The view of every master, in the order of [`Client::endpoints`], all asked at once.
    pub async fn statuses(&self) -> Vec<(String, Result<v1::StatusResponse, ClientError>)> {
        join_all(self.pool.iter().map(|master| async {
            let mut cluster = ClusterClient::new(master.channel());
            let request = Request::new(v1::StatusRequest {});
            let unavailable = |text| ClientError::new(Code::Unavailable, "Unreachable", text);
            let answer = match timeout(self.options.attempt_timeout, cluster.status(request)).await
            {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => Err(match classify(status) {
                    Outcome::Final(error) | Outcome::Unavailable(error) => error,
                    Outcome::Rejected(text) => {
                        ClientError::new(Code::Unavailable, CERTIFICATE_REJECTED, text)
                    }
                    Outcome::NotSent(text) | Outcome::Interrupted(text) => unavailable(text),
                }),
                Err(_) => Err(unavailable("request timed out".to_owned())),
            };
            (master.url.clone(), answer)
        }))
        .await
    }

    /// The members of the store.
    pub async fn members(&self) -> Result<Vec<v1::Member>, ClientError> {
        let request = v1::MembersRequest {};
        let response = self.call("list members", Safe, request, rpc!(ClusterClient::new, members));
        Ok(response.await?.members)
    }

    /// Transfers leadership to the master with this name or (`None`) to whichever is ready.
    pub async fn transfer_leader(
        &self,
        to: Option<&str>,
    ) -> Result<v1::TransferLeaderResponse, ClientError> {
        let request = v1::TransferLeaderRequest { to: to.unwrap_or_default().to_owned() };
        self.call("transfer leadership", Unsafe, request, rpc!(ClusterClient::new, transfer_leader))
            .await
    }

    /// Adds a member of the store.
    pub async fn add_member(
        &self,
        request: v1::AddMemberRequest,
    ) -> Result<v1::Member, ClientError> {
        let what = "add a master";
        let response = self.call(what, Unsafe, request, rpc!(ClusterClient::new, add_member));
        Ok(response.await?.member.unwrap_or_default())
    }

    /// Promotes a learner to voter.
    pub async fn promote_member(&self, name: &str) -> Result<(), ClientError> {
        let request = v1::PromoteMemberRequest { name: name.to_owned() };
        let what = "promote a master";
        self.call(what, Unsafe, request, rpc!(ClusterClient::new, promote_member)).await.map(drop)
    }

    /// Removes a member of the store for good. Returns whether it had been declared a standby.
    pub async fn remove_member(&self, name: &str) -> Result<bool, ClientError> {
        let request = v1::RemoveMemberRequest { name: name.to_owned() };
        let what = "remove a master";
        Ok(self.call(what, Unsafe, request, rpc!(ClusterClient::new, remove_member)).await?.standby)
    }

    /// Changes a member's URLs; an empty one stays as it is.
    pub async fn update_member(
        &self,
        request: v1::UpdateMemberRequest,
    ) -> Result<v1::Member, ClientError> {
        let what = "update a master";
        let response =
            self.call(what, Idempotent, request, rpc!(ClusterClient::new, update_member));
        Ok(response.await?.member.unwrap_or_default())
    }

    /// Drains the node whose certificate this client has, or with `delete` deletes its Node. Returns
    /// the pods that are still on it.
    ///
    /// # Errors
    /// `Unauthenticated` once the Node is deleted.
    pub async fn leave(&self, delete: bool) -> Result<Vec<String>, ClientError> {
        // The deletion may close the connection. The refusal of the retry then proves its success.
        let request = v1::LeaveRequest { delete };
        Ok(self.call("leave", Safe, request, rpc!(ClusterClient::new, leave)).await?.remaining_pods)
    }

    /// A complete image of the state; its first chunk holds the revision. With `stale`, whatever one
    /// master has applied will do.
    pub async fn snapshot(
        &self,
        stale: bool,
    ) -> Result<tonic::Streaming<v1::SnapshotChunk>, ClientError> {
        let request = v1::SnapshotRequest { stale };
        self.call("take a snapshot", Safe, request, rpc!(ClusterClient::new, snapshot)).await
    }

    /// Whether the master that answers first serves reads and reaches the others.
    pub async fn probe(&self) -> Result<v1::ProbeResponse, ClientError> {
        self.call("probe", Safe, v1::ProbeRequest {}, rpc!(ClusterClient::new, probe)).await
    }

    /// Raises the cluster version; with `dry_run` it only checks that this is possible.
    pub async fn finalize_upgrade(
        &self,
        dry_run: bool,
    ) -> Result<v1::FinalizeUpgradeResponse, ClientError> {
        let request = v1::FinalizeUpgradeRequest { dry_run };
        let what = "finalize the upgrade";
        self.call(what, Idempotent, request, rpc!(ClusterClient::new, finalize_upgrade)).await
    }

    /// Discards the history before `revision` (0: the current one), and frees the space on the master
    /// that answers.
    pub async fn compact(&self, revision: u64) -> Result<v1::CompactResponse, ClientError> {
        let request = v1::CompactRequest { revision };
        self.call("compact", Idempotent, request, rpc!(ClusterClient::new, compact)).await
    }
}
