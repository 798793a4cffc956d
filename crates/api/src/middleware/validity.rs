//! Ends what an ID token has opened, once the token is no longer valid. Other requests on the same
//! connection continue: they may have a newer token, or be another user's.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::{Frame, SizeHint};
use quorate_serve::auth::call::token_ended;
use quorate_serve::auth::{Peer, Validity};
use tokio_util::sync::CancellationToken;

/// The ID token of a request, and its connection.
pub(super) struct Limit {
    validity: Validity,
    peer: Arc<Peer>,
    /// Set before the handler sees that its input is cut off.
    cut: CancellationToken,
}

impl Limit {
    /// Boxed, because the futures of all requests have room for it.
    pub(super) fn of<B>(request: &Request<B>, validity: Validity) -> Option<Box<Self>> {
        let peer = Arc::clone(request.extensions().get::<Arc<Peer>>()?);
        Some(Box::new(Self { validity, peer, cut: CancellationToken::new() }))
    }
}

/// Cuts off a stream's input, also if its client does not read the response.
pub(super) fn request(body: Body, limit: Option<&Limit>) -> Body {
    let Some(limit) = limit else { return body };
    let (ended, cut) = (limit.validity.clone().ended(), limit.cut.clone());
    let end = async move {
        ended.await;
        cut.cancel();
    };
    Expiring::wrap(body, end, false)
}

pub(super) fn response(
    response: Response<Body>,
    limit: Option<Box<Limit>>,
    is_grpc: bool,
) -> Response<Body> {
    let Some(Limit { validity, peer, cut }) = limit.map(|limit| *limit) else { return response };
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        peer.close_after(Box::pin(validity.ended()));
        return response;
    }
    // A handler that has lost its input may end its output, which must not look like a normal end.
    let end = async move {
        let _ = cut.run_until_cancelled_owned(validity.ended()).await;
    };
    response.map(|body| Expiring::wrap(body, end, is_grpc))
}

struct Expiring {
    /// The body and its end; `None` after that.
    open: Option<(Body, BoxFuture<'static, ()>)>,
    has_trailers: bool,
}

impl Expiring {
    fn wrap(
        body: Body,
        end: impl Future<Output = ()> + Send + 'static,
        has_trailers: bool,
    ) -> Body {
        let end: BoxFuture<'static, ()> = Box::pin(end);
        Body::new(Self { open: Some((body, end)), has_trailers })
    }
}

impl http_body::Body for Expiring {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Some((body, end)) = &mut self.open else { return Poll::Ready(None) };
        // The body comes first, so that a frame that the cut has caused is never passed on.
        let frame = Pin::new(body).poll_frame(context);
        if end.as_mut().poll(context).is_pending() {
            return frame;
        }
        self.open = None;
        let status = token_ended();
        let mut trailers = HeaderMap::new();
        if self.has_trailers && status.add_header(&mut trailers).is_ok() {
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        Poll::Ready(Some(Err(axum::Error::new(status))))
    }

    fn is_end_stream(&self) -> bool {
        self.open.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.open.as_ref().map(|(body, _)| body.size_hint()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use quorate_serve::auth::call::is_token_ended;

    use super::*;

    #[tokio::test]
    async fn a_body_with_data_ready_is_cut_off_too() {
        let wrap = |has_trailers| Expiring::wrap(Body::from("secret"), async {}, has_trailers);
        assert!(wrap(false).collect().await.is_err());
        let collected = wrap(true).collect().await.unwrap();
        assert_eq!(collected.trailers().unwrap()["grpc-status"], "14");
        assert!(collected.to_bytes().is_empty());
    }

    #[tokio::test]
    async fn a_grpc_handler_can_tell_why_its_input_has_failed() {
        let input = tonic::body::Body::new(Expiring::wrap(Body::from("input"), async {}, false));
        assert!(is_token_ended(&input.collect().await.unwrap_err()));
    }

    #[tokio::test]
    async fn a_body_that_ends_because_of_the_cut_has_no_normal_end() {
        let cut = CancellationToken::new();
        let end = cut.clone().cancelled_owned();
        let output = futures::stream::poll_fn(move |_| {
            cut.cancel();
            Poll::Ready(None::<std::io::Result<Bytes>>)
        });
        assert!(Expiring::wrap(Body::from_stream(output), end, false).collect().await.is_err());
    }
}
