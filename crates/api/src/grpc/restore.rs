//! gRPC service `quorate.v1.Restore`: rolls the running cluster back to an uploaded snapshot.

use std::sync::Arc;

use futures::StreamExt as _;
use quorate_operations::OperationsError;
use quorate_operations::restore::Restorer;
use quorate_proto::v1;
use quorate_proto::v1::restore_server::Restore;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::error::{bad_request, operations_status, status};
use crate::limits::REQUEST_TIMEOUT;

pub(crate) struct RestoreService {
    pub restorer: Option<Arc<Restorer>>,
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
        let mut chunks = request.into_inner();
        let first = tokio::time::timeout(REQUEST_TIMEOUT, chunks.message()).await;
        let first = first.map_err(|_| bad_request("the snapshot upload timed out"))??;
        let first = first.ok_or_else(|| bad_request("the snapshot file is empty"))?;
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
}
