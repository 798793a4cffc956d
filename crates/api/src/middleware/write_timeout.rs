//! Write timeout for large responses, which are sent in chunks and aborted when the client stops
//! reading.
//!
//! hyper does not poll a body while the client's flow-control window is closed, so the timeout
//! needs its own task.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use quorate_serve::connections::Connection;
use quorate_serve::response_body::{CHUNK_BYTES, Chunked};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The client must read each chunk within this time, and the whole response within
/// [`TOTAL_TIMEOUT`].
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// A frame, or `None` for the regular end of the body.
type Message = Option<Result<Frame<Bytes>, axum::Error>>;

pub(crate) fn is_large(response: &Response<Body>) -> bool {
    response.body().size_hint().lower() > CHUNK_BYTES as u64
        || response.extensions().get::<Chunked>().is_some()
}

/// Sends the body at the client's pace and keeps `permit` until it is sent. On a timeout both are
/// dropped, and the connection is closed to free what hyper has buffered.
pub(crate) fn with_timeout(
    response: Response<Body>,
    connection: Option<Arc<Connection>>,
    permit: impl Send + 'static,
) -> Response<Body> {
    response.map(|body| {
        let (sender, receiver) = mpsc::channel(1);
        // Task "large response": if it fails, the client gets an error instead of the rest of the
        // body.
        tokio::spawn(async move {
            let _permit = permit;
            if timeout(TOTAL_TIMEOUT, send(body, &sender)).await != Ok(Err(Stop::Dropped)) {
                tracing::info!("closed connection: client read the response too slowly");
                if let Some(connection) = connection {
                    connection.close();
                }
            }
        });
        let frames = futures::stream::unfold(receiver, |mut receiver| async move {
            let timed_out = || {
                Some(Err(axum::Error::new("timed out waiting for the client to read the response")))
            };
            Some((receiver.recv().await.unwrap_or_else(timed_out)?, receiver))
        });
        Body::new(StreamBody::new(futures::StreamExt::fuse(frames)))
    })
}

#[derive(PartialEq, Eq)]
enum Stop {
    /// hyper has sent the whole body, or the client has disconnected.
    Dropped,
    Stalled,
}

async fn send(
    mut body: Body,
    sender: &mpsc::Sender<Message>,
) -> Result<std::convert::Infallible, Stop> {
    while let Some(frame) = body.frame().await {
        match frame.map(Frame::into_data) {
            Ok(Ok(mut data)) => {
                while !data.is_empty() {
                    let chunk = data.split_to(data.len().min(CHUNK_BYTES));
                    pass(sender, Some(Ok(Frame::data(chunk)))).await?;
                }
            }
            Ok(Err(trailers)) => pass(sender, Some(Ok(trailers))).await?,
            Err(error) => pass(sender, Some(Err(error))).await?,
        }
    }
    pass(sender, None).await?;
    Err(timeout(STALL_TIMEOUT, sender.closed()).await.map_or(Stop::Stalled, |()| Stop::Dropped))
}

async fn pass(sender: &mpsc::Sender<Message>, message: Message) -> Result<(), Stop> {
    let sent = timeout(STALL_TIMEOUT, sender.send(message)).await;
    sent.map_err(|_| Stop::Stalled)?.map_err(|_| Stop::Dropped)
}

#[cfg(test)]
#[path = "write_timeout_test.rs"]
mod tests;
