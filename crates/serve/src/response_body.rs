//! Response body helpers shared by handlers and middleware: the chunk size and marker of large
//! responses, and a wrapper that keeps a guard alive until the body is dropped.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::Response;

/// Size of the chunks of a large response.
pub const CHUNK_BYTES: usize = 64 << 10;

/// Response extension that marks a finite body that is generated as it is read.
#[derive(Clone, Copy)]
pub struct Chunked;

/// Keeps a guard alive until the response body is dropped.
pub fn attach_guard<T: Send + Unpin + 'static>(
    response: Response<Body>,
    kept: T,
) -> Response<Body> {
    response.map(|body| Body::new(GuardedBody { body, _kept: kept }))
}

struct GuardedBody<T> {
    body: Body,
    _kept: T,
}

impl<T: Unpin> http_body::Body for GuardedBody<T> {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
