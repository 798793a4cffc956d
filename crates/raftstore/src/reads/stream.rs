//! Long-lived gRPC request/response stream to another master, used for ReadIndex rounds. One RPC
//! per request would cost twice as much.

use parking_lot::Mutex;
use quorate_store::MemberId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::peer::{Client, Generation, Peer};

/// A stream to the member that was queried last. It carries one request at a time.
pub(super) struct RequestStream<Q, A>(Mutex<Option<Open<Q, A>>>);

struct Open<Q, A> {
    to: (MemberId, Generation),
    questions: mpsc::Sender<Q>,
    answers: Streaming<A>,
}

impl<Q, A> Default for RequestStream<Q, A> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<Q, A> RequestStream<Q, A> {
    /// Sends a request and waits for its response, calling `open` if no stream is open. An error or
    /// cancellation drops the stream, so that a late response cannot be matched to a later request.
    pub async fn ask<F>(
        &self,
        peer: &Peer,
        question: Q,
        open: impl FnOnce(Client, ReceiverStream<Q>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        let to = (peer.id, peer.generation());
        let kept = self.0.lock().take().filter(|open| open.to == to);
        let mut stream = match kept {
            Some(stream) => stream,
            None => {
                let (questions, outgoing) = mpsc::channel(1);
                // Boxed because it is rarely needed and much larger than the rest of this future.
                let answers = Box::pin(open(peer.urgent(), ReceiverStream::new(outgoing))).await?;
                Open { to, questions, answers: answers.into_inner() }
            }
        };
        // If the send fails, reading the response stream reports why.
        let _ = stream.questions.send(question).await;
        let ended = || Status::unavailable("the peer closed the stream");
        let answer = stream.answers.message().await?.ok_or_else(ended)?;
        *self.0.lock() = Some(stream);
        Ok(answer)
    }
}
