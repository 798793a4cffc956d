//! Write forwarding stream: client and server side of the gRPC stream on which a follower sends
//! writes to the leader. It stays open, which avoids the cost of one RPC per request and lets
//! replies that are ready together be sent together.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use futures::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use prost::Message as _;
use quorate_proto::peer::{ForwardReply, ForwardRequest};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Peer;

/// Per-stream limit on requests queued by the follower, and on requests in progress on the leader.
const MAX_PENDING_REQUESTS: usize = 256;
/// A larger reply causes the stream to be replaced, since both ends would keep their grown buffers.
const LARGE_REPLY_BYTES: usize = 1 << 20;

/// Why a forwarded request got no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ForwardError {
    /// The leader definitely did not accept the request.
    NotTaken,
    /// The stream broke, so the leader may or may not have accepted the request.
    Broken(String),
}

type Answer = Result<ForwardReply, ForwardError>;
/// Waiting callers by request number; `None` once the stream has ended.
type Callers = Arc<Mutex<Option<HashMap<u64, oneshot::Sender<Answer>>>>>;

/// The follower's end of the stream, which closes when this is dropped.
#[derive(Debug)]
pub(super) struct ForwardStream {
    requests: mpsc::Sender<ForwardRequest>,
    callers: Callers,
    sent: AtomicU64,
}

impl ForwardStream {
    fn new(
        requests: mpsc::Sender<ForwardRequest>,
        replies: impl Stream<Item = Result<ForwardReply, Status>> + Send + Unpin + 'static,
    ) -> Self {
        let callers = Arc::new(Mutex::new(Some(HashMap::new())));
        // The task exits with the stream. If it dies, the callers time out.
        tokio::spawn(deliver(replies, Arc::clone(&callers)));
        Self { requests, callers, sent: AtomicU64::new(0) }
    }

    fn is_open(&self) -> bool {
        !self.requests.is_closed() && self.callers.lock().is_some()
    }

    async fn call(&self, request: ForwardRequest) -> Answer {
        let place = self.requests.reserve().await.map_err(|_| ForwardError::NotTaken)?;
        let number = self.sent.fetch_add(1, Relaxed);
        let (done, answer) = oneshot::channel();
        self.callers.lock().as_mut().ok_or(ForwardError::NotTaken)?.insert(number, done);
        place.send(ForwardRequest { number, ..request });
        answer.await.unwrap_or_else(|error| Err(ForwardError::Broken(error.to_string())))
    }
}

async fn deliver(
    mut replies: impl Stream<Item = Result<ForwardReply, Status>> + Unpin,
    callers: Callers,
) {
    let end = loop {
        let reply = match replies.next().await {
            Some(Ok(reply)) if reply.last => break ForwardError::NotTaken,
            Some(Ok(reply)) => reply,
            Some(Err(status)) => break ForwardError::Broken(status.message().to_owned()),
            // A stream reset can also look like a clean end.
            None => break ForwardError::Broken("the stream was closed".into()),
        };
        let caller = callers.lock().as_mut().and_then(|callers| callers.remove(&reply.number));
        if let Some(caller) = caller {
            // The caller may have been cancelled.
            let _ = caller.send(Ok(reply));
        }
    };
    let left = callers.lock().take().unwrap_or_default();
    left.into_values().for_each(|caller| drop(caller.send(Err(end.clone()))));
}

impl Peer {
    /// Forwards writes to this member. Cancel-safe; has no timeout of its own.
    pub(crate) async fn forward(&self, request: ForwardRequest) -> Answer {
        let stream = self.forwards().await.map_err(|status| {
            tracing::debug!(member = self.id, %status, "failed to open the forwarding stream");
            ForwardError::NotTaken
        })?;
        let reply = stream.call(request).await?;
        // If the lock is held, a replacement stream is usually being opened already.
        if reply.encoded_len() > LARGE_REPLY_BYTES
            && let Ok(mut kept) = self.forwards.try_lock()
        {
            *kept = None;
        }
        Ok(reply)
    }

    /// Returns the open forwarding stream, or opens a new one.
    async fn forwards(&self) -> Result<Arc<ForwardStream>, Status> {
        let mut kept = self.forwards.lock().await;
        let generation = self.generation();
        if let Some((_, open)) = kept.as_ref().filter(|(of, it)| *of == generation && it.is_open())
        {
            return Ok(Arc::clone(open));
        }
        let (requests, outgoing) = mpsc::channel(MAX_PENDING_REQUESTS);
        // Boxed because it is rarely needed and much larger than the rest of this future.
        let replies = Box::pin(self.urgent().forwards(ReceiverStream::new(outgoing))).await?;
        let stream = Arc::new(ForwardStream::new(requests, replies.into_inner()));
        *kept = Some((generation, Arc::clone(&stream)));
        Ok(stream)
    }
}

/// The leader's end of the stream: replies to all `requests`, then sends a final message to signal
/// that it accepts no more.
pub(super) fn serve<F: Future<Output = ForwardReply>>(
    requests: impl Stream<Item = Result<ForwardRequest, Status>>,
    handle: impl Fn(ForwardRequest) -> F,
) -> impl Stream<Item = Result<ForwardReply, Status>> {
    let replies = requests.map(move |request| {
        let taken = request.map(|request| (request.number, handle(request)));
        async move {
            let (number, reply) = taken?;
            Ok(ForwardReply { number, ..reply.await })
        }
    });
    let last = ForwardReply { last: true, ..ForwardReply::default() };
    replies.buffer_unordered(MAX_PENDING_REQUESTS).chain(stream::iter([Ok(last)]))
}

#[cfg(test)]
#[path = "forward_stream_test.rs"]
mod tests;
