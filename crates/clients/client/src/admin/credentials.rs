//! Credential calls: users and CA rotation.

use quorate_proto::v1;
use quorate_proto::v1::credentials_client::CredentialsClient;

use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError};

impl Client {
    /// Issues a certificate to a user, and binds the user to a role.
    ///
    /// # Errors
    /// `NotFound` for the role or the namespace.
    pub async fn add_user(
        &self,
        request: v1::AddUserRequest,
    ) -> Result<v1::AddUserResponse, ClientError> {
        let what = "add a user";
        call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
            CredentialsClient::new(c).add_user(r).await
        })
        .await
    }

    /// The users, in order of name.
    ///
    /// # Errors
    /// `Unimplemented` from a master of an older release.
    pub async fn users(&self) -> Result<Vec<v1::UserCredential>, ClientError> {
        let request = v1::ListUsersRequest {};
        let what = "list users";
        let listed =
            call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| async {
                CredentialsClient::new(c).list_users(r).await
            });
        Ok(listed.await?.users)
    }

    /// Revokes all certificates of a user.
    ///
    /// # Errors
    /// `NotFound` for an unknown user.
    pub async fn revoke_user(&self, name: &str) -> Result<(), ClientError> {
        let request = v1::RevokeUserRequest { name: name.to_owned() };
        let what = "revoke a user";
        call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
            CredentialsClient::new(c).revoke_user(r).await
        })
        .await
        .map(drop)
    }

    /// Moves this client's certificate to the signing CA, for the key of a signing request.
    ///
    /// # Errors
    /// `FailedPrecondition` when the cluster's state does not allow it.
    pub async fn reissue(&self, signing_request: String) -> Result<v1::RenewResponse, ClientError> {
        let request = v1::RenewRequest { signing_request };
        let what = "reissue the client certificate";
        call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| async {
            CredentialsClient::new(c).reissue(r).await
        })
        .await
    }

    /// The CAs, as the master that answers first sees them.
    ///
    /// # Errors
    /// `Unimplemented` from a master of an older release.
    pub async fn ca_status(&self) -> Result<v1::CaStatus, ClientError> {
        let request = v1::GetCaStatusRequest {};
        let what = "get the CA status";
        call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| async {
            CredentialsClient::new(c).get_ca_status(r).await
        })
        .await
    }

    /// Saves the key of the next CA on the master that answers.
    ///
    /// # Errors
    /// `FailedPrecondition` when the cluster's state does not allow it.
    pub async fn install_next_ca(&self, request: v1::NextCa) -> Result<(), ClientError> {
        let what = "install the new CA";
        call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
            CredentialsClient::new(c).install_next_ca(r).await
        })
        .await
        .map(drop)
    }

    /// The next CA of the rotation in progress, with its key.
    ///
    /// # Errors
    /// `FailedPrecondition` when the cluster's state does not allow it.
    pub async fn export_next_ca(&self) -> Result<v1::NextCa, ClientError> {
        let request = v1::ExportNextCaRequest {};
        let what = "fetch the new CA";
        call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| async {
            CredentialsClient::new(c).export_next_ca(r).await
        })
        .await
    }

    /// Moves the rotation to the CA `certificate` into `phase`.
    ///
    /// # Errors
    /// `FailedPrecondition` when the cluster's state does not allow it.
    pub async fn advance_ca_rotation(
        &self,
        phase: v1::CaPhase,
        certificate: &str,
    ) -> Result<(), ClientError> {
        let request = v1::AdvanceCaRotationRequest {
            phase: phase.into(),
            certificate: certificate.to_owned(),
        };
        let what = "advance the CA rotation";
        call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
            CredentialsClient::new(c).advance_ca_rotation(r).await
        })
        .await
        .map(drop)
    }
}
