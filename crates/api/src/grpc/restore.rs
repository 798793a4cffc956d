//! gRPC service `quorate.v1.Restore`: rolls the running cluster back to an uploaded snapshot.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use quorate_admin::AdminError;
use quorate_admin::restore::{Restorer, Selection};
use quorate_proto::v1;
use quorate_proto::v1::restore_client::RestoreClient;
use quorate_proto::v1::restore_server::Restore;
use quorate_serve::error::{bad_request, status};
use quorate_serve::limits::{Effect, REQUEST_TIMEOUT, within_limit};
use tonic::{Code, Request, Response, Status, Streaming};

use super::admin::admin_status;
use super::leader::Leader;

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
        let (metadata, _, mut chunks) = request.into_parts();
        let first = first_message(&mut chunks).await?;
        if !self.leader.is_local() {
            let send =
                |channel, request| async { RestoreClient::new(channel).restore(request).await };
            let forward = self.leader.forward(&metadata, Effect::Write, relay(first, chunks), send);
            let restored = within_limit(&metadata, FORWARD_TIMEOUT, Effect::Write, forward);
            return restored.await.map(Response::new);
        }
        self.execute(Selection::Cluster, first, chunks).await
    }

    async fn restore_selected(
        &self,
        request: Request<Streaming<v1::RestoreSelectedChunk>>,
    ) -> Result<Response<v1::RestoreResponse>, Status> {
        let (metadata, _, mut chunks) = request.into_parts();
        let first = first_message(&mut chunks).await?;
        if !self.leader.is_local() {
            let send = |channel, request| async {
                RestoreClient::new(channel).restore_selected(request).await
            };
            let forward = self.leader.forward(&metadata, Effect::Write, relay(first, chunks), send);
            let restored = within_limit(&metadata, FORWARD_TIMEOUT, Effect::Write, forward);
            return restored.await.map(Response::new);
        }
        let selection = Selection::try_from(first.selection.unwrap_or_default());
        let selection = selection.map_err(admin_status)?;
        let rest = chunks.map(|message| match message? {
            v1::RestoreSelectedChunk { selection: None, chunk: Some(chunk) } => Ok(chunk),
            _ => Err(bad_request("every later message must have a chunk and no selection")),
        });
        let first = first.chunk.ok_or_else(|| bad_request("the first message has no chunk"))?;
        self.execute(selection, first, rest).await
    }
}

impl RestoreService {
    async fn execute(
        &self,
        selection: Selection,
        first: v1::RestoreChunk,
        rest: impl Stream<Item = Result<v1::RestoreChunk, Status>> + Send + 'static,
    ) -> Result<Response<v1::RestoreResponse>, Status> {
        let Some(restorer) = self.restorer.clone() else {
            let text = "this server cannot restore snapshots";
            return Err(status(Code::FailedPrecondition, "Conflict", text));
        };
        let dry_run = first.dry_run;
        let data = move |chunk: Result<v1::RestoreChunk, Status>| match chunk {
            Ok(chunk) if chunk.dry_run == dry_run => Ok(chunk.data),
            Ok(_) => Err(AdminError::Invalid("dry_run must be the same in every chunk".into())),
            Err(error) => {
                Err(AdminError::Invalid(format!("the snapshot upload failed: {}", error.message())))
            }
        };
        let upload = tokio_stream::once(Ok(first)).chain(rest).map(data).boxed();
        let restored = restorer.restore(upload, selection, dry_run).await;
        restored.map(Response::new).map_err(admin_status)
    }
}

async fn first_message<T>(chunks: &mut Streaming<T>) -> Result<T, Status> {
    let first = tokio::time::timeout(REQUEST_TIMEOUT, chunks.message()).await;
    let first = first.map_err(|_| bad_request("the snapshot upload timed out"))??;
    first.ok_or_else(|| bad_request("the snapshot file is empty"))
}

/// The upload stream to forward to the leader. If the client's upload fails, the stream ends early
/// and the leader rejects the truncated file.
fn relay<T: Send + 'static>(
    first: T,
    rest: Streaming<T>,
) -> impl Stream<Item = T> + Send + 'static {
    tokio_stream::once(first).chain(tokio_stream::StreamExt::map_while(rest, Result::ok))
}
