//! Cluster administration calls: status, membership, leadership transfer, snapshots, upgrades and
//! compaction.

use futures::future::join_all;
use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use tokio::time::timeout;
use tonic::{Code, Request};

use crate::error::{CERTIFICATE_REJECTED, Outcome, classify};
use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError};

impl Client {
    /// The view of whichever master answers first. Needs no quorum.
    ///
    /// # Errors
    /// `Unreachable` when none answers.
    pub async fn status(&self) -> Result<v1::StatusResponse, ClientError> {
        let request = v1::StatusRequest {};
        call(&self.pool, &self.options, "status", RetryPolicy::Safe, request, |c, r| async {
            ClusterClient::new(c).status(r).await
        })
        .await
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
    ///
    /// # Errors
    /// What every call can meet.
    pub async fn members(&self) -> Result<Vec<v1::Member>, ClientError> {
        let request = v1::MembersRequest {};
        let members = call(
            &self.pool,
            &self.options,
            "list members",
            RetryPolicy::Safe,
            request,
            |c, r| async { ClusterClient::new(c).members(r).await },
        );
        Ok(members.await?.members)
    }

    /// Hands leadership over, to the master with this name or (`None`) to whichever is ready.
    ///
    /// # Errors
    /// What every call can meet.
    pub async fn transfer_leader(
        &self,
        to: Option<&str>,
    ) -> Result<v1::TransferLeaderResponse, ClientError> {
        let request = v1::TransferLeaderRequest { to: to.unwrap_or_default().to_owned() };
        let what = "transfer leadership";
        call(&self.pool, &self.options, what, RetryPolicy::Unsafe, request, |c, r| async {
            ClusterClient::new(c).transfer_leader(r).await
        })
        .await
    }

    /// Adds a member of the store.
    ///
    /// # Errors
    /// What every call can meet.
    pub async fn add_member(
        &self,
        request: v1::AddMemberRequest,
    ) -> Result<v1::Member, ClientError> {
        let what = "add a master";
        let added =
            call(&self.pool, &self.options, what, RetryPolicy::Unsafe, request, |c, r| async {
                ClusterClient::new(c).add_member(r).await
            });
        Ok(added.await?.member.unwrap_or_default())
    }

    /// Gives a learner its vote.
    ///
    /// # Errors
    /// What every call can meet.
    pub async fn promote_member(&self, name: &str) -> Result<(), ClientError> {
        let request = v1::PromoteMemberRequest { name: name.to_owned() };
        let what = "promote a master";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Unsafe, request, |c, r| async {
                ClusterClient::new(c).promote_member(r).await
            });
        done.await.map(drop)
    }

    /// Removes a member of the store for good. Returns whether it had been declared a standby.
    ///
    /// # Errors
    /// What every call can meet.
    pub async fn remove_member(&self, name: &str) -> Result<bool, ClientError> {
        let request = v1::RemoveMemberRequest { name: name.to_owned() };
        let what = "remove a master";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Unsafe, request, |c, r| async {
                ClusterClient::new(c).remove_member(r).await
            });
        Ok(done.await?.standby)
    }

    /// Changes a member's URLs; an empty one stays as it is.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from older masters.
    pub async fn update_member(
        &self,
        request: v1::UpdateMemberRequest,
    ) -> Result<v1::Member, ClientError> {
        let (what, policy) = ("update a master", RetryPolicy::Idempotent);
        let updated = call(&self.pool, &self.options, what, policy, request, |c, r| async {
            ClusterClient::new(c).update_member(r).await
        });
        Ok(updated.await?.member.unwrap_or_default())
    }

    /// Drains the node whose certificate this client has, or with `delete` deletes its Node. Returns
    /// the pods that are still on it.
    ///
    /// # Errors
    /// What every call can meet; `Unauthenticated` once the Node is deleted.
    pub async fn leave(&self, delete: bool) -> Result<Vec<String>, ClientError> {
        // The deletion may close the connection. The refusal of the retry then proves its success.
        let (request, policy) = (v1::LeaveRequest { delete }, RetryPolicy::Safe);
        let left = call(&self.pool, &self.options, "leave", policy, request, |c, r| async {
            ClusterClient::new(c).leave(r).await
        });
        Ok(left.await?.remaining_pods)
    }

    /// A complete image of the state; its first chunk holds the revision. With `stale`, whatever one
    /// master has applied will do.
    ///
    /// # Errors
    /// What every call can meet; the stream itself can break, too.
    pub async fn snapshot(
        &self,
        stale: bool,
    ) -> Result<tonic::Streaming<v1::SnapshotChunk>, ClientError> {
        let request = v1::SnapshotRequest { stale };
        let what = "take a snapshot";
        call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| async {
            ClusterClient::new(c).snapshot(r).await
        })
        .await
    }

    /// Whether the master that answers first serves reads and reaches the others.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from release 0.1.
    pub async fn probe(&self) -> Result<v1::ProbeResponse, ClientError> {
        call(
            &self.pool,
            &self.options,
            "probe",
            RetryPolicy::Safe,
            v1::ProbeRequest {},
            |c, r| async { ClusterClient::new(c).probe(r).await },
        )
        .await
    }

    /// Raises the cluster version; with `dry_run` it only checks that this is possible.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from release 0.1.
    pub async fn finalize_upgrade(
        &self,
        dry_run: bool,
    ) -> Result<v1::FinalizeUpgradeResponse, ClientError> {
        let request = v1::FinalizeUpgradeRequest { dry_run };
        let what = "finalize the upgrade";
        call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
            ClusterClient::new(c).finalize_upgrade(r).await
        })
        .await
    }

    /// Discards the history before `revision` (0: the current one), and frees the space on the master
    /// that answers.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from release 0.1.
    pub async fn compact(&self, revision: u64) -> Result<v1::CompactResponse, ClientError> {
        let request = v1::CompactRequest { revision };
        call(&self.pool, &self.options, "compact", RetryPolicy::Idempotent, request, |c, r| async {
            ClusterClient::new(c).compact(r).await
        })
        .await
    }
}
