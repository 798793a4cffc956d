//! Response body helpers shared by handlers and middleware: the chunk size and marker of large
//! responses, and a wrapper that keeps a guard alive until the body is dropped.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::Response;
use parking_lot::Mutex;

/// Size of the chunks of a large response.
pub const CHUNK_BYTES: usize = 64 << 10;

/// Response extension that marks a finite body that is generated as it is read.
#[derive(Clone, Copy)]
pub struct Chunked;

/// Response extension of an upgrade, whose connection outlives the empty body. It takes the body's
/// guards, and whoever serves the connection holds a clone.
#[derive(Clone, Default)]
pub struct UpgradeGuards(Arc<Mutex<Vec<Box<dyn Send>>>>);

/// Keeps a guard alive until the response body, or the last [`UpgradeGuards`], is dropped.
pub fn attach_guard<T: Send + Unpin + 'static>(
    response: Response<Body>,
    kept: T,
) -> Response<Body> {
    if let Some(guards) = response.extensions().get::<UpgradeGuards>() {
        guards.0.lock().push(Box::new(kept));
        return response;
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgraded_connection_keeps_the_guard() {
        let (guard, connection) = (Arc::new(()), UpgradeGuards::default());
        let mut response = Response::new(Body::empty());
        response.extensions_mut().insert(connection.clone());
        drop(attach_guard(response, Arc::clone(&guard)));
        assert_eq!(Arc::strong_count(&guard), 2);
        drop(connection);
        assert_eq!(Arc::strong_count(&guard), 1);
    }
}
