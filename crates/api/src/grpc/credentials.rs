//! gRPC service `quorate.v1.Credentials`. The handlers delegate to
//! [`quorate_admin::credentials`].

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_admin::AdminError;
use quorate_admin::credentials::Credentials;
use quorate_pki::Presented;
use quorate_proto::v1;
use quorate_serve::error::{bad_request, status};
use quorate_serve::limits::{Effect, within};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};

use super::admin::admin_status;

pub(crate) struct CredentialsService {
    /// `None` if the cluster runs without TLS.
    pub credentials: Option<Arc<Credentials>>,
    /// Ends `WatchTrust` streams at shutdown.
    pub cancel: CancellationToken,
}

impl CredentialsService {
    fn credentials(&self) -> Result<&Credentials, Status> {
        self.credentials.as_deref().ok_or_else(|| {
            let text = "this cluster uses plain HTTP (--insecure), so it has no certificates";
            status(Code::FailedPrecondition, "Conflict", text)
        })
    }
}

/// The caller's client certificate. The middleware omits it from impersonated requests.
fn certificate<T>(request: &Request<T>) -> Result<Arc<Presented>, Status> {
    request.extensions().get::<Arc<Presented>>().cloned().ok_or_else(|| {
        let text = "connect with the certificate that is to be replaced, without impersonation";
        status(Code::PermissionDenied, "Forbidden", text)
    })
}

/// Runs `work` within the request's deadline.
async fn respond<Q, R>(
    request: &Request<Q>,
    effect: Effect,
    work: impl Future<Output = Result<R, AdminError>>,
) -> Result<Response<R>, Status> {
    let work = async { work.await.map_err(admin_status) };
    within(request.metadata(), effect, work).await.map(Response::new)
}

#[tonic::async_trait]
impl v1::credentials_server::Credentials for CredentialsService {
    type WatchTrustStream = BoxStream<'static, Result<v1::Trust, Status>>;

    async fn watch_trust(
        &self,
        request: Request<v1::WatchTrustRequest>,
    ) -> Result<Response<Self::WatchTrustStream>, Status> {
        let opened = respond(&request, Effect::Read, self.credentials()?.watch_trust()).await?;
        let shutdown = self.cancel.clone().cancelled_owned();
        Ok(Response::new(opened.into_inner().map(Ok).take_until(shutdown).boxed()))
    }

    async fn renew(
        &self,
        request: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::RenewResponse>, Status> {
        let (credentials, caller) = (self.credentials()?, certificate(&request)?);
        let renew = credentials.renew(&caller, &request.get_ref().signing_request);
        respond(&request, Effect::Read, renew).await
    }

    async fn reissue(
        &self,
        request: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::RenewResponse>, Status> {
        let (credentials, caller) = (self.credentials()?, certificate(&request)?);
        let reissue = credentials.reissue(&caller, &request.get_ref().signing_request);
        respond(&request, Effect::Write, reissue).await
    }

    async fn add_user(
        &self,
        request: Request<v1::AddUserRequest>,
    ) -> Result<Response<v1::AddUserResponse>, Status> {
        let add = self.credentials()?.add_user(request.get_ref());
        respond(&request, Effect::Write, Box::pin(add)).await
    }

    async fn list_users(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> Result<Response<v1::ListUsersResponse>, Status> {
        let listed = respond(&request, Effect::Read, self.credentials()?.list_users()).await?;
        Ok(listed.map(|users| v1::ListUsersResponse { users }))
    }

    async fn revoke_user(
        &self,
        request: Request<v1::RevokeUserRequest>,
    ) -> Result<Response<v1::RevokeUserResponse>, Status> {
        let revoke = self.credentials()?.revoke_user(&request.get_ref().name);
        Ok(respond(&request, Effect::Write, revoke).await?.map(|()| v1::RevokeUserResponse {}))
    }

    async fn get_ca_status(
        &self,
        request: Request<v1::GetCaStatusRequest>,
    ) -> Result<Response<v1::CaStatus>, Status> {
        respond(&request, Effect::Read, self.credentials()?.ca_status()).await
    }

    async fn install_next_ca(
        &self,
        request: Request<v1::NextCa>,
    ) -> Result<Response<v1::InstallNextCaResponse>, Status> {
        let install = self.credentials()?.install_next_ca(request.get_ref().clone());
        Ok(respond(&request, Effect::Write, install).await?.map(|()| v1::InstallNextCaResponse {}))
    }

    async fn export_next_ca(
        &self,
        request: Request<v1::ExportNextCaRequest>,
    ) -> Result<Response<v1::NextCa>, Status> {
        respond(&request, Effect::Read, self.credentials()?.export_next_ca()).await
    }

    async fn advance_ca_rotation(
        &self,
        request: Request<v1::AdvanceCaRotationRequest>,
    ) -> Result<Response<v1::AdvanceCaRotationResponse>, Status> {
        let v1::AdvanceCaRotationRequest { phase, certificate } = request.get_ref();
        let phase = v1::CaPhase::try_from(*phase)
            .map_err(|_| bad_request(format!("phase: {phase} is not a valid CaPhase")))?;
        let advance = self.credentials()?.advance_rotation(phase, certificate);
        let advanced = respond(&request, Effect::Write, Box::pin(advance)).await?;
        Ok(advanced.map(|()| v1::AdvanceCaRotationResponse {}))
    }
}
