//! Client side of a resumable stream, for the failover proxy and the Rust client: runs it over one
//! link after another.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::agent_frame::Frame;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::resumable::{LinkError, RESUME_TIMEOUT, Resumable, confirm};
use crate::stream::{Output, PodStream, UNAVAILABLE, failure_code};

/// Bounds of the delay before a new link. It grows while handshakes fail.
const MIN_DELAY: Duration = Duration::from_millis(10);
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Why a stream has no link.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// A master accepted the link, which then failed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// No master accepted it. The stream ends with this text.
    #[error("{0}")]
    Refused(String),
}

/// Opens the links of one stream. It is dropped when the stream is over.
pub trait LinkDialer: Send + 'static {
    /// A byte stream to the agent.
    type Link: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// The next link, through any master. Gives up after [`RESUME_TIMEOUT`].
    fn dial(&mut self) -> impl Future<Output = Result<Self::Link, DialError>> + Send;

    /// Resolves when the stream should leave the master of its latest link.
    fn superseded(&mut self) -> impl Future<Output = ()> + Send;
}

impl PodStream {
    /// A stream over the links of `dialer`. It ends when its input or its output is dropped.
    #[must_use]
    pub fn resumable(dialer: impl LinkDialer) -> Self {
        let ((input, outgoing), (incoming, mut frames)) = (mpsc::channel(1), mpsc::channel(1));
        // Task "resumable stream": ends with its client or its pod, and reports a failure to the client.
        tokio::spawn(async move {
            let mut stream = Resumable::new(outgoing, incoming);
            let failure = Box::pin(carry(&mut stream, dialer)).await.err().map(|problem| {
                tracing::warn!(%problem, "failed to resume pod stream");
                let message = format!("the connection to the pod was lost: {problem}");
                let failure = v1::StreamFailure { reason: UNAVAILABLE.into(), message };
                v1::AgentFrame { frame: Some(Frame::Failure(failure)) }
            });
            stream.finish(failure).await;
        });
        let frames =
            futures::stream::poll_fn(move |cx| frames.poll_recv(cx).map(|frame| frame.map(Ok)));
        let failed = |it: v1::StreamFailure| Status::new(failure_code(&it), it.message);
        Self { input, output: Output::new(frames, failed) }
    }
}

async fn carry(
    stream: &mut Resumable<v1::Input, v1::AgentFrame>,
    mut dialer: impl LinkDialer,
) -> Result<(), DialError> {
    let (mut instance, mut broken_since) = (None, None);
    loop {
        let ended = match dialer.dial().await {
            Ok(mut link) => {
                let run = async {
                    confirm(&mut link, &mut instance).await?;
                    broken_since = None;
                    stream.run(link).await
                };
                tokio::select! {
                    biased;
                    ended = run => ended.map_err(DialError::Link),
                    () = dialer.superseded() => {
                        Err(LinkError::Broken(std::io::ErrorKind::TimedOut.into()).into())
                    }
                }
            }
            Err(error) => Err(error),
        };
        match ended {
            Err(DialError::Link(LinkError::Broken(error))) => {
                tracing::debug!(%error, "pod stream lost its link");
            }
            ended => return ended,
        }
        let broken_for = broken_since.get_or_insert_with(Instant::now).elapsed();
        if broken_for > RESUME_TIMEOUT {
            let problem = "the node's agent does not accept the stream; see its log";
            return Err(LinkError::Fatal(problem).into());
        }
        sleep(broken_for.clamp(MIN_DELAY, MAX_DELAY)).await;
    }
}
