//! The channel of one attempt of a call. It can withdraw a request that is still waiting for its
//! connection, which makes it safe to send that request to another master.

use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

use super::channel::Channel;

#[derive(Debug, PartialEq, Eq)]
enum Fate {
    Sent,
    Withdrawn,
}

/// A channel for one gRPC call, which has no effect without its message.
#[derive(Clone, Debug)]
pub(crate) struct AttemptChannel {
    /// The master's index in the pool.
    pub(crate) master: usize,
    channel: Channel,
    /// Decided by whichever comes first: the connection asks for the message, or it is withdrawn.
    fate: Arc<OnceLock<Fate>>,
}

impl AttemptChannel {
    pub(crate) fn new(master: usize, channel: Channel) -> Self {
        Self { master, channel, fate: Arc::default() }
    }

    /// The plain channel, for a request that may take effect by its headers alone. It counts as sent.
    pub(crate) fn irrevocable(self) -> Channel {
        self.fate.get_or_init(|| Fate::Sent);
        self.channel
    }

    /// Whether a connection has taken the request's message.
    pub(crate) fn is_sent(&self) -> bool {
        self.fate.get() == Some(&Fate::Sent)
    }

    /// Whether the request's message has not been sent, in which case it never will be.
    pub(crate) fn withdraw(&self) -> bool {
        *self.fate.get_or_init(|| Fate::Withdrawn) == Fate::Withdrawn
    }
}

impl Service<http::Request<Body>> for AttemptChannel {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = <Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let fate = Arc::clone(&self.fate);
        let unless_withdrawn = move |frame| match fate.get_or_init(|| Fate::Sent) {
            Fate::Sent => frame,
            Fate::Withdrawn => Err(Status::cancelled("the request was withdrawn")),
        };
        let guard = |body| Body::new(StreamBody::new(BodyStream::new(body).map(unless_withdrawn)));
        self.channel.call(request.map(guard))
    }
}

#[cfg(test)]
#[path = "attempt_test.rs"]
mod tests;
