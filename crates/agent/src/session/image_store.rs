//! Serves a master's requests to the store of pushed images.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use quorate_objects::pushed_image::Blob;
use quorate_proto::v1;
use quorate_proto::v1::image_store_request::Operation;
use quorate_proto::v1::input::Data as In;
use quorate_proto::v1::output::Data as Out;
use quorate_runtime::Output;

use super::resumable::Input;
use super::streams::{Sink, StreamError, unknown_kind};
use crate::images::{BlobStore, StoreError, backup, blocking};

/// Interval of the empty messages by which the leader tells a long task from a dead node.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

impl From<StoreError> for StreamError {
    fn from(error: StoreError) -> Self {
        let reason = match error {
            StoreError::Invalid(_) | StoreError::Mismatch { .. } => "BadRequest",
            StoreError::Missing(_) => "NotFound",
            StoreError::ScopeFull | StoreError::NoSpace(_) | StoreError::Io(_) => "Failed",
        };
        Self { reason, message: error.to_string() }
    }
}

pub(super) async fn serve(
    store: Arc<BlobStore>,
    request: v1::ImageStoreRequest,
    input: &mut Input,
    sink: &Sink,
) -> Result<(), StreamError> {
    let reply = match request.operation.ok_or_else(unknown_kind)? {
        Operation::Read(wanted) => return Ok(read(store, wanted, input, sink).await?),
        Operation::Write(wanted) => {
            write(store, wanted, input).await?;
            v1::ImageStoreReply::default()
        }
        Operation::BackupJson(json) => run_backup_task(store, &json, input, sink).await?,
        Operation::Stat(wanted) => blocking(move || stat(&store, &wanted)).await?,
        Operation::Retain(wanted) => {
            let complete = blocking(move || store.retain(&wanted.scopes, Instant::now())).await?;
            v1::ImageStoreReply { complete, ..Default::default() }
        }
    };
    sink.bytes(Output::Stdout, reply.encode_to_vec().into()).await;
    sink.send(Out::Exit(v1::Exit::default())).await;
    Ok(())
}

async fn run_backup_task(
    store: Arc<BlobStore>,
    json: &[u8],
    input: &mut Input,
    sink: &Sink,
) -> Result<v1::ImageStoreReply, StreamError> {
    // The parser's error is dropped, because it may quote the task's credentials.
    let task = serde_json::from_slice(json).map_err(|_| unknown_kind())?;
    let keep_alive = async {
        while tokio::time::timeout(KEEPALIVE_INTERVAL, input.next()).await.is_err() {
            sink.send(Out::Stdout(bytes::Bytes::new())).await;
        }
    };
    tokio::select! {
        result = Box::pin(backup::run(store, task)) => result.map_err(StreamError::failed),
        () = keep_alive => Err(StreamError::failed("the leader has disconnected")),
    }
}

fn parse(name: &str) -> Result<Blob, StoreError> {
    name.parse::<Blob>().map_err(|error| StoreError::Invalid(error.to_string()))
}

fn stat(store: &BlobStore, wanted: &v1::StatBlobs) -> Result<v1::ImageStoreReply, StoreError> {
    let blobs = wanted.blobs.iter().map(|name| parse(name)).collect::<Result<BTreeSet<_>, _>>()?;
    Ok(v1::ImageStoreReply {
        blobs: store.stat(&wanted.scope, &blobs)?,
        free_bytes: store.free_bytes(&wanted.scope)?,
        ..Default::default()
    })
}

async fn read(
    store: Arc<BlobStore>,
    wanted: v1::ReadBlob,
    input: &mut Input,
    sink: &Sink,
) -> Result<(), StoreError> {
    let mut window = wanted.window;
    let reader = blocking(move || store.reader(&wanted.scope, parse(&wanted.blob)?)).await?;
    let mut chunks = reader.into_chunks();
    while let Some(chunk) = chunks.try_next().await? {
        if window > 0 {
            window -= 1;
        } else if input.next().await.is_none() {
            break;
        }
        if !sink.bytes(Output::Stdout, chunk).await {
            break;
        }
    }
    Ok(())
}

async fn write(
    store: Arc<BlobStore>,
    wanted: v1::WriteBlob,
    input: &mut Input,
) -> Result<(), StoreError> {
    let mut writer = blocking(move || store.writer(&wanted.scope, parse(&wanted.blob)?)).await?;
    loop {
        match input.next().await.and_then(|message| message.data) {
            Some(In::Stdin(data)) => {
                writer = blocking(move || writer.write(&data).map(|()| writer)).await?;
            }
            Some(In::End(_)) => return blocking(move || writer.commit()).await,
            _ => return Err(StoreError::Invalid("the transfer was interrupted".into())),
        }
    }
}
