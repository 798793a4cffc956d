//! Client of a node's blob store. Each operation is a stream that the agent opens on request.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use quorate_objects::node_features::Feature;
use quorate_objects::pushed_image::Blob;
use quorate_objects::pushed_image::backup::Task;
use quorate_pod_streams::{Output, PodStream};
use quorate_proto::v1;
use quorate_proto::v1::image_store_request::Operation;
use quorate_proto::v1::input::Data as In;
use quorate_proto::v1::output::Data as Out;
use quorate_proto::v1::stream_request::Kind;
use quorate_serve::error::{bad_request, status, unavailable};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use crate::Shared;
use crate::streams::{RECONNECT_TIMEOUT, ask_agent};

/// A transfer fails if either end makes no progress for this long.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the reply to a write, before which the node syncs the whole blob to its disk.
const SYNC_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum payload of one message.
const CHUNK_BYTES: usize = 64 * 1024;
/// Chunks that a node may send ahead. They are all buffered here: left unread, they would fill the
/// flow-control window of the node's connection, and hold up its heartbeats.
const READ_WINDOW: u32 = 16;
const MAX_REPLY_BYTES: usize = 4 << 20;

/// The content of a blob.
pub(super) type Chunks<'a> = BoxStream<'a, Result<Bytes, Status>>;

/// The blob store of one node.
#[derive(Clone, Copy)]
pub(super) struct NodeStore<'a> {
    pub shared: &'a Shared,
    pub node: &'a str,
}

impl NodeStore<'_> {
    /// Which of the blobs the node has, and how much more it can store.
    pub async fn stat(
        self,
        scope: &str,
        blobs: &BTreeSet<Blob>,
    ) -> Result<v1::ImageStoreReply, Status> {
        let blobs = blobs.iter().map(Blob::to_string).collect();
        let request = Operation::Stat(v1::StatBlobs { scope: scope.to_owned(), blobs });
        let mut stream = self.open(request).await?;
        self.reply(&mut stream.output, IDLE_TIMEOUT).await
    }

    /// Tells the node all images that it is to keep. Returns those that it has completely.
    pub async fn retain(
        self,
        scopes: Vec<v1::ScopeImages>,
    ) -> Result<Vec<v1::ScopeImages>, Status> {
        let mut stream = self.open(Operation::Retain(v1::RetainImages { scopes })).await?;
        Ok(self.reply(&mut stream.output, IDLE_TIMEOUT).await?.complete)
    }

    /// Runs a task on the backups of images. The node limits its duration.
    pub async fn backup(self, task: &Task) -> Result<v1::ImageStoreReply, Status> {
        let json = serde_json::to_vec(task).unwrap_or_default();
        let mut stream = self.open(Operation::BackupJson(json.into())).await?;
        self.reply(&mut stream.output, IDLE_TIMEOUT).await
    }

    /// Streams a blob. Every failure is `Unavailable`, because another node may have it.
    pub async fn read(self, scope: &str, blob: &Blob) -> Result<Chunks<'static>, Status> {
        let request =
            v1::ReadBlob { scope: scope.to_owned(), blob: blob.to_string(), window: READ_WINDOW };
        let PodStream { input, mut output } = self.open(Operation::Read(request)).await?;
        let (sender, receiver) = mpsc::channel(READ_WINDOW as usize);
        // Task "blob read": ends with the node's output, or when the returned stream is dropped.
        let pump = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(item) = output.next().await {
                if sender.send(item).await.is_err() {
                    return;
                }
            }
        }));
        let state = (receiver, input, pump, self.node.to_owned());
        let chunks =
            futures::stream::unfold(state, |(mut receiver, input, pump, node)| async move {
                let failed = |why: &str| unavailable(format!("node {node}: {why}"));
                let next = async {
                    let _ = input.send(v1::Input::default()).await;
                    receiver.recv().await
                };
                let chunk = match timeout(IDLE_TIMEOUT, next).await {
                    Ok(None) => return None,
                    Ok(Some(Ok(Out::Stdout(data)))) => Ok(data),
                    Ok(Some(Ok(_))) => Err(failed("unexpected output")),
                    Ok(Some(Err(error))) => Err(failed(error.message())),
                    Err(_) => Err(failed("timed out")),
                };
                Some((chunk, (receiver, input, pump, node)))
            });
        Ok(chunks.boxed())
    }

    /// Stores a blob, which the node verifies. An error of `chunks` is returned unchanged.
    pub async fn write(
        self,
        scope: &str,
        blob: &Blob,
        mut chunks: Chunks<'_>,
    ) -> Result<(), Status> {
        let request = v1::WriteBlob { scope: scope.to_owned(), blob: blob.to_string() };
        let PodStream { input, mut output } = self.open(Operation::Write(request)).await?;
        let send_all = async {
            while let Some(mut data) = chunks.next().await.transpose()? {
                while !data.is_empty() {
                    let part = data.split_to(data.len().min(CHUNK_BYTES));
                    self.send(&input, In::Stdin(part)).await?;
                }
            }
            self.send(&input, In::End(true)).await
        };
        tokio::select! {
            biased;
            sent = send_all => sent?,
            // Before the end, the node responds only if it has failed.
            early = output.next() => return Err(match early {
                Some(Err(error)) => self.failure(&error),
                _ => self.lost(),
            }),
        }
        self.reply(&mut output, SYNC_TIMEOUT).await.map(drop)
    }

    async fn open(self, operation: Operation) -> Result<PodStream, Status> {
        let session = self.shared.table.find(self.node, RECONNECT_TIMEOUT).await;
        let session = session.filter(|session| session.supports(Feature::PushedImages));
        let session =
            session.ok_or_else(|| unavailable(format!("node {} is not connected", self.node)))?;
        let kind = Kind::ImageStore(v1::ImageStoreRequest { operation: Some(operation) });
        let request = v1::StreamRequest { kind: Some(kind), ..Default::default() };
        Box::pin(ask_agent(&session, request)).await
    }

    async fn send(self, input: &mpsc::Sender<v1::Input>, data: In) -> Result<(), Status> {
        match timeout(IDLE_TIMEOUT, input.send(v1::Input { data: Some(data) })).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(self.lost()),
        }
    }

    async fn reply(
        self,
        output: &mut Output,
        limit: Duration,
    ) -> Result<v1::ImageStoreReply, Status> {
        let mut body = Vec::new();
        while let Some(chunk) = timeout(limit, output.next()).await.map_err(|_| self.lost())? {
            match chunk.map_err(|error| self.failure(&error))? {
                Out::Stdout(data) if body.len() < MAX_REPLY_BYTES => body.extend_from_slice(&data),
                // Without it, an agent that is stopping would seem to have replied with nothing.
                Out::Exit(_) => {
                    return v1::ImageStoreReply::decode(body.as_slice()).map_err(|_| self.lost());
                }
                _ => break,
            }
        }
        Err(self.lost())
    }

    fn failure(self, error: &Status) -> Status {
        let text = format!("node {}: {}", self.node, error.message());
        match error.code() {
            Code::Unavailable => unavailable(error.message()),
            Code::InvalidArgument => bad_request(text),
            _ => status(Code::FailedPrecondition, "ImageStoreFailed", text),
        }
    }

    fn lost(self) -> Status {
        unavailable(format!("node {} stopped responding", self.node))
    }
}
