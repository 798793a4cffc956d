//! gRPC service `quorate.v1.Encryption`: the steps that enable encryption at rest and rotate its key.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::AdminError;
use quorate_admin::encryption::Encryption;
use quorate_proto::v1;
use quorate_proto::v1::encryption_server;
use quorate_serve::error::status;
use quorate_serve::limits::{Effect, within_limit};
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};

use super::admin::admin_status;

/// Time limit of a step, which may rewrite every Secret or all of a master's files.
const STEP_TIMEOUT: Duration = Duration::from_secs(1_800);

pub(crate) struct EncryptionService {
    pub encryption: Option<Arc<Encryption>>,
}

impl EncryptionService {
    fn encryption(&self) -> Result<&Encryption, Status> {
        let text = "this server does not support encryption at rest";
        self.encryption.as_deref().ok_or_else(|| status(Code::Unimplemented, "NotFound", text))
    }
}

async fn step<T>(
    metadata: &MetadataMap,
    effect: Effect,
    work: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, Status> {
    let work = Box::pin(async { work.await.map_err(admin_status) });
    within_limit(metadata, STEP_TIMEOUT, effect, work).await
}

#[tonic::async_trait]
impl encryption_server::Encryption for EncryptionService {
    async fn status(
        &self,
        request: Request<v1::EncryptionStatusRequest>,
    ) -> Result<Response<v1::EncryptionStatusResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let work = self.encryption()?.status(r.count_values);
        step(&metadata, Effect::Read, work).await.map(Response::new)
    }

    async fn install_key(
        &self,
        request: Request<v1::InstallEncryptionKeyRequest>,
    ) -> Result<Response<v1::InstallEncryptionKeyResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        step(&metadata, Effect::Write, self.encryption()?.install_key(&r.key_text)).await?;
        Ok(Response::new(v1::InstallEncryptionKeyResponse {}))
    }

    async fn activate(
        &self,
        request: Request<v1::ActivateEncryptionKeyRequest>,
    ) -> Result<Response<v1::ActivateEncryptionKeyResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let work = self.encryption()?.activate(&r.key_id, &r.previous_key_id, &r.member_ids);
        step(&metadata, Effect::Write, work).await?;
        Ok(Response::new(v1::ActivateEncryptionKeyResponse {}))
    }

    async fn reencrypt(
        &self,
        request: Request<v1::ReencryptRequest>,
    ) -> Result<Response<v1::ReencryptResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let work = self.encryption()?.reencrypt(&r.key_id);
        let rewritten = step(&metadata, Effect::Write, work).await?;
        Ok(Response::new(v1::ReencryptResponse { rewritten }))
    }

    async fn erase(
        &self,
        request: Request<v1::EraseCompactedRequest>,
    ) -> Result<Response<v1::EraseCompactedResponse>, Status> {
        let (metadata, _, _) = request.into_parts();
        step(&metadata, Effect::Write, self.encryption()?.erase()).await?;
        Ok(Response::new(v1::EraseCompactedResponse {}))
    }

    async fn complete(
        &self,
        request: Request<v1::CompleteEncryptionRequest>,
    ) -> Result<Response<v1::CompleteEncryptionResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let work = self.encryption()?.complete(&r.key_id, &r.member_ids);
        step(&metadata, Effect::Write, work).await?;
        Ok(Response::new(v1::CompleteEncryptionResponse {}))
    }
}
