//! Credential calls: users and CA rotation.

use quorate_proto::v1;
use quorate_proto::v1::credentials_client::CredentialsClient;

use crate::transport::call::RetryPolicy::{Idempotent, Safe};
use crate::transport::call::rpc;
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
        self.call("add a user", Idempotent, request, rpc!(CredentialsClient::new, add_user)).await
    }

    /// The users, in order of name.
    pub async fn users(&self) -> Result<Vec<v1::UserCredential>, ClientError> {
        let request = v1::ListUsersRequest {};
        let what = "list users";
        Ok(self.call(what, Safe, request, rpc!(CredentialsClient::new, list_users)).await?.users)
    }

    /// Revokes all certificates of a user.
    ///
    /// # Errors
    /// `NotFound` for an unknown user.
    pub async fn revoke_user(&self, name: &str) -> Result<(), ClientError> {
        let request = v1::RevokeUserRequest { name: name.to_owned() };
        self.call("revoke a user", Idempotent, request, rpc!(CredentialsClient::new, revoke_user))
            .await?;
        Ok(())
    }

    /// Moves this client's certificate to the signing CA, for the key of a signing request.
    ///
    /// # Errors
    /// `FailedPrecondition` when the cluster's state does not allow it.
    pub async fn reissue(&self, signing_request: String) -> Result<v1::RenewResponse, ClientError> {
        let request = v1::RenewRequest { signing_request };
        let what = "reissue the client certificate";
        self.call(what, Safe, request, rpc!(CredentialsClient::new, reissue)).await
    }

    /// The CAs, as the master that answers first sees them.
    pub async fn ca_status(&self) -> Result<v1::CaStatus, ClientError> {
        let request = v1::GetCaStatusRequest {};
        self.call("get the CA status", Safe, request, rpc!(CredentialsClient::new, get_ca_status))
            .await
    }

    /// Saves the key of the next CA on the master that answers.
    ///
    /// # Errors
    /// `FailedPrecondition` when the cluster's state does not allow it.
    pub async fn install_next_ca(&self, request: v1::NextCa) -> Result<(), ClientError> {
        let what = "install the new CA";
        self.call(what, Idempotent, request, rpc!(CredentialsClient::new, install_next_ca)).await?;
        Ok(())
    }

    /// The next CA of the rotation in progress, with its key.
    ///
    /// # Errors
    /// `FailedPrecondition` when the cluster's state does not allow it.
    pub async fn export_next_ca(&self) -> Result<v1::NextCa, ClientError> {
        let request = v1::ExportNextCaRequest {};
        self.call("fetch the new CA", Safe, request, rpc!(CredentialsClient::new, export_next_ca))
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
        self.call(what, Idempotent, request, rpc!(CredentialsClient::new, advance_ca_rotation))
            .await?;
        Ok(())
    }
}
