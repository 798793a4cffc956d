//! Request body timeout: fails a unary gRPC call whose message does not arrive in time.
//!
//! Without this deadline, requests whose body never arrives would hold their concurrency permits
//! forever, and an unprivileged client could exhaust them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use quorate_serve::error::status;
use quorate_serve::limits::REQUEST_TIMEOUT;
use tokio::time::Sleep;
use tonic::Code;
use tower::BoxError;

/// A request body that fails unless it arrives completely within [`REQUEST_TIMEOUT`]. The handler's
/// own deadline starts only afterwards.
pub(crate) struct DeadlineBody<B> {
    body: B,
    /// The timeout, created only when a read has to wait. Most bodies are ready immediately.
    late: Option<Pin<Box<Sleep>>>,
}

impl<B> DeadlineBody<B> {
    pub fn new(body: B) -> Self {
        Self { body, late: None }
    }
}

impl<B> Body for DeadlineBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let sleep = || Box::pin(tokio::time::sleep(REQUEST_TIMEOUT));
        ready!(self.late.get_or_insert_with(sleep).as_mut().poll(context));
        let text = format!("request body not received within {REQUEST_TIMEOUT:?}");
        Poll::Ready(Some(Err(status(Code::DeadlineExceeded, "Timeout", text).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
