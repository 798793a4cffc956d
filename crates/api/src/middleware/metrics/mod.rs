//! Request metrics: counts by response code, and latency, for REST and gRPC.
//!
//! Invariant: label values never come from request text, and the number of series is bounded.

mod grpc;
mod rest;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use axum::body::Body;
use axum::http::{Request, Response};
use http_body::Frame;
use quorate_metrics::{Collect, Scrape};
use tonic::Code;

use self::grpc::{GrpcMetrics, MethodId};
use self::rest::{CLIENT_CLOSED, RestMetrics, Route};
use super::RequestClass;

/// Upper bounds of the latency buckets, in seconds.
const LATENCY_BOUNDS: &[f64] =
    &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

/// The request metrics of one API server.
#[derive(Debug, Default)]
pub(crate) struct RequestMetrics {
    grpc: GrpcMetrics,
    rest: RestMetrics,
}

impl Collect for RequestMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        self.rest.write_metrics(scrape);
        self.grpc.write_metrics(scrape);
    }
}

/// An in-flight request. It is recorded on drop, so requests that the client abandons are counted
/// too.
pub(super) struct Observation {
    metrics: Arc<RequestMetrics>,
    /// `None` for a stream, whose duration is up to the client.
    started: Option<Instant>,
    call: Call,
}

/// The called method or route, and the status code to record.
enum Call {
    Grpc { method: MethodId, code: Code },
    Rest { route: Route, code: u16 },
}

impl Observation {
    pub(super) fn start<B>(
        metrics: &Arc<RequestMetrics>,
        class: &RequestClass,
        request: &Request<B>,
    ) -> Self {
        let started = (!class.stream).then(Instant::now);
        let call = if class.grpc {
            Call::Grpc { method: metrics.grpc.start(request.uri().path()), code: Code::Cancelled }
        } else {
            Call::Rest { route: Route::of(request), code: CLIENT_CLOSED }
        };
        Self { metrics: Arc::clone(metrics), started, call }
    }

    /// Records the request with its response code. A gRPC stream is recorded when it ends.
    pub(super) fn finish(mut self, response: Response<Body>) -> Response<Body> {
        match &mut self.call {
            Call::Rest { code, .. } => *code = response.status().as_u16(),
            // A call that fails before its first message has the status in its headers.
            Call::Grpc { method, code } => match grpc::code(response.headers()) {
                Some(early) => *code = early,
                None if method.streams_responses() => {
                    return response
                        .map(|body| Body::new(ObservedBody { body, observation: self }));
                }
                None => *code = Code::Ok,
            },
        }
        response
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        let took = self.started.map(|started| started.elapsed());
        match self.call {
            Call::Grpc { method, code } => self.metrics.grpc.record(method, code, took),
            Call::Rest { route, code } => self.metrics.rest.record(route, code, took),
        }
    }
}

/// Wraps the body of a gRPC stream to read the status code from its trailers.
struct ObservedBody {
    body: Body,
    observation: Observation,
}

impl http_body::Body for ObservedBody {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let ended = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().and_then(grpc::code),
            Some(Err(_)) => Some(Code::Internal),
            None => None,
        };
        if let (Some(ended), Call::Grpc { code, .. }) = (ended, &mut self.observation.call) {
            *code = ended;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
#[path = "metrics_test.rs"]
mod tests;
