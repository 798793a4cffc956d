//! Image calls: push, list and remove the images that a cluster stores for a namespace.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_proto::v1;
use quorate_proto::v1::images_client::ImagesClient;
use quorate_proto::v1::push_image_request::Message as ToMaster;
use quorate_proto::v1::push_image_response::Message as FromMaster;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use crate::node::{stream_error, unavailable};
use crate::transport::attempt::AttemptChannel;
use crate::transport::call::RetryPolicy::{Idempotent, Safe};
use crate::transport::call::rpc;
use crate::{Client, ClientError, MAX_RESPONSE_BYTES};

const CHUNK_BYTES: usize = 64 * 1024;
/// Chunks that can be queued before the sender blocks.
const QUEUE_LEN: usize = 8;
/// A master sends keepalives during a push; without any for this long, it counts as dead.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

fn images(channel: AttemptChannel) -> ImagesClient<AttemptChannel> {
    ImagesClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

impl Client {
    /// Begins to push an image. Wait for [`PushEvent::Missing`], send those layers in order, and
    /// wait for [`PushEvent::Done`]. After a [retryable](ClientError::retryable) error, push again:
    /// the layers that have arrived are not asked for twice.
    pub async fn push_image(&self, start: v1::PushImageStart) -> Result<ImagePush, ClientError> {
        let what = format!("push image {:?}", start.name);
        let open = |channel: AttemptChannel, start: Request<v1::PushImageStart>| async move {
            let (sender, receiver) = mpsc::channel(QUEUE_LEN);
            let first = futures::stream::iter([ToMaster::Start(start.into_inner())]);
            let requests = first.chain(ReceiverStream::new(receiver)).map(request);
            let response = images(channel).push(requests).await?;
            Ok(response.map(|responses| ImagePush {
                layers: LayerSender(sender),
                events: PushEvents { responses, last: Instant::now() },
            }))
        };
        self.call(&what, Safe, start, open).await
    }

    /// The images of a namespace, or with "" of all. With `stale`, it needs no quorum.
    pub async fn list_images(
        &self,
        namespace: &str,
        stale: bool,
    ) -> Result<v1::ListImagesResponse, ClientError> {
        let request = v1::ListImagesRequest { namespace: namespace.to_owned(), stale };
        self.call("list images", Safe, request, rpc!(images, list)).await
    }

    /// Removes a tag with its earlier images, or with `REPOSITORY@DIGEST` one image.
    ///
    /// # Errors
    /// `NotFound`; `InUse` if pods use the image and `force` is not set.
    pub async fn remove_image(
        &self,
        namespace: &str,
        name: &str,
        force: bool,
    ) -> Result<(), ClientError> {
        let request = v1::RemoveImageRequest {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            force,
        };
        let what = format!("remove image {name:?}");
        self.call(&what, Idempotent, request, rpc!(images, remove)).await.map(drop)
    }
}

/// Replaces the transport's text for a broken connection, which does not say whose it was.
fn interrupted(status: Status) -> ClientError {
    if std::error::Error::source(&status).is_some() {
        return unavailable("the connection to the master was lost");
    }
    stream_error(status)
}

fn request(message: ToMaster) -> v1::PushImageRequest {
    v1::PushImageRequest { message: Some(message) }
}

/// Both directions of a push. Read `events` also while sending: it reports every failure.
pub struct ImagePush {
    pub layers: LayerSender,
    pub events: PushEvents,
}

/// Sends the layers of a push.
pub struct LayerSender(mpsc::Sender<ToMaster>);

impl LayerSender {
    /// Sends the next part of a gzip-compressed layer. Returns false if the push is over.
    pub async fn write(&self, mut data: Bytes) -> bool {
        while !data.is_empty() {
            let part = data.split_to(data.len().min(CHUNK_BYTES));
            if self.0.send(ToMaster::Data(part)).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Ends a layer. Returns false if the push is over.
    pub async fn end_layer(&self) -> bool {
        self.0.send(ToMaster::End(true)).await.is_ok()
    }
}

/// A step of a push.
#[derive(Clone, Debug, PartialEq)]
pub enum PushEvent {
    /// The digests of the layers to send.
    Missing(Vec<String>),
    /// The image is stored.
    Done(v1::PushedImage),
}

/// The master's responses to a push.
pub struct PushEvents {
    responses: Streaming<v1::PushImageResponse>,
    last: Instant,
}

impl PushEvents {
    /// Waits for the next step. Cancel-safe.
    ///
    /// # Errors
    /// If the push is refused, or breaks off.
    pub async fn next(&mut self) -> Result<PushEvent, ClientError> {
        let lost = || unavailable("the master stopped responding");
        loop {
            let next = timeout_at(self.last + KEEPALIVE_TIMEOUT, self.responses.message()).await;
            let response = next.map_err(|_| lost())?.map_err(interrupted)?.ok_or_else(lost)?;
            self.last = Instant::now();
            match response.message {
                Some(FromMaster::Missing(missing)) => {
                    return Ok(PushEvent::Missing(missing.digests));
                }
                Some(FromMaster::Done(image)) => return Ok(PushEvent::Done(image)),
                None => {}
            }
        }
    }
}
