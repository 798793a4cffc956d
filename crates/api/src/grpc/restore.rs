//! gRPC service `quorate.v1.Restore`: rolls the running cluster back to an uploaded snapshot.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_operations::OperationsError;
use quorate_operations::restore::Restorer;
use quorate_proto::v1;
use quorate_proto::v1::restore_client::RestoreClient;
use quorate_proto::v1::restore_server::Restore;
use tonic::{Code, Request, Response, Status, Streaming};

use super::leader::Leader;
use crate::error::{bad_request, operations_status, status};
use crate::limits::{Effect, REQUEST_TIMEOUT, within_limit};

/// Time limit of a forwarded restore: the upload, a backup and the restore itself.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(3_600);

pub(crate) struct RestoreService {
    pub restorer: Option<Arc<Restorer>>,
    pub leader: Leader,
}

#[tonic::async_trait]
impl Restore for RestoreService {
    async fn restore(
        &self,
        request: Request<Streaming<v1::RestoreChunk>>,
    ) -> Result<Response<v1::RestoreResponse>, Status> {
        let Some(restorer) = self.restorer.clone() else {
            let text = "this server cannot restore snapshots";
            return Err(status(Code::FailedPrecondition, "Conflict", text));
        };
        let (metadata, _, mut chunks) = request.into_parts();
        let first = tokio::time::timeout(REQUEST_TIMEOUT, chunks.message()).await;
        let first = first.map_err(|_| bad_request("the snapshot upload timed out"))??;
        let first = first.ok_or_else(|| bad_request("the snapshot file is empty"))?;
        if !self.leader.is_local() {
            // If the upload breaks off, the leader finds the file incomplete.
            let rest = tokio_stream::StreamExt::map_while(chunks, Result::ok);
            let upload = tokio_stream::once(first).chain(rest);
            let send =
                |channel, request| async { RestoreClient::new(channel).restore(request).await };
            let forward = self.leader.forward(&metadata, Effect::Write, upload, send);
            let restored = within_limit(&metadata, FORWARD_TIMEOUT, Effect::Write, forward);
            return restored.await.map(Response::new);
        }
        let dry_run = first.dry_run;
        let data = move |chunk: Result<v1::RestoreChunk, Status>| match chunk {
            Ok(chunk) if chunk.dry_run == dry_run => Ok(chunk.data),
            Ok(_) => {
                Err(OperationsError::Invalid("dry_run must be the same in every chunk".into()))
            }
            Err(error) => Err(OperationsError::Invalid(format!(
                "the snapshot upload failed: {}",
                error.message()
            ))),
        };
        let upload = tokio_stream::once(Ok(first)).chain(chunks).map(data).boxed();
        restorer.restore(upload, dry_run).await.map(Response::new).map_err(operations_status)
    }

    async fn restore_selected(
        &self,
        _: Request<Streaming<v1::RestoreSelectedChunk>>,
    ) -> Result<Response<v1::RestoreResponse>, Status> {
        Err(Status::unimplemented("this master restores only whole snapshots"))
    }
}
