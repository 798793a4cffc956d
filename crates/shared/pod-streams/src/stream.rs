//! Pod stream: the input and output of a process, a log or a connection in a pod.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use quorate_proto::v1;
use quorate_proto::v1::agent_frame::Frame;
use quorate_proto::v1::output::Data;
use tokio::sync::mpsc;
use tonic::{Code, Status};

/// How long to wait for the first log chunk, so that an immediate failure is an error response and
/// not a truncated body.
const FIRST_CHUNK_TIMEOUT: Duration = Duration::from_millis(300);
/// The reason with which a stream fails when it cannot resume.
pub(crate) const UNAVAILABLE: &str = "Unavailable";

/// A stream with a pod. Dropping it ends the agent's side.
pub struct PodStream {
    /// To the container. Dropping it alone does not close the container's standard input:
    /// send `end` for that.
    pub input: mpsc::Sender<v1::Input>,
    /// From the container.
    pub output: Output,
}

impl PodStream {
    /// The HTTP response that carries a log.
    ///
    /// # Errors
    /// When the stream fails at once.
    pub async fn into_log_response(mut self) -> Result<Response, Status> {
        let first = match tokio::time::timeout(FIRST_CHUNK_TIMEOUT, self.output.next()).await {
            Ok(first) => Some(first.transpose()?),
            Err(_) => None,
        };
        let chunks = futures::stream::unfold((first, self), |(first, mut stream)| async {
            let next = match first {
                Some(first) => first.map(Ok),
                None => stream.output.next().await,
            };
            let chunk = match next? {
                Ok(Data::Stdout(data) | Data::Stderr(data)) => Ok(data),
                Ok(Data::Exit(_)) => return None,
                Err(status) => Err(std::io::Error::other(status.message().to_owned())),
            };
            Some((chunk, (None, stream)))
        });
        Ok(([(CONTENT_TYPE, "text/plain")], Body::from_stream(chunks)).into_response())
    }
}

/// The output of a pod stream.
pub struct Output {
    frames: BoxStream<'static, Result<v1::AgentFrame, Status>>,
    failed: fn(v1::StreamFailure) -> Status,
}

impl Output {
    /// Reads an agent's frames. `failed` converts the failure that it may report.
    pub fn new(
        frames: impl Stream<Item = Result<v1::AgentFrame, Status>> + Send + 'static,
        failed: fn(v1::StreamFailure) -> Status,
    ) -> Self {
        Self { frames: frames.boxed(), failed }
    }

    /// The next chunk; `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Data, Status>> {
        loop {
            return Some(match self.frames.next().await?.map(|frame| frame.frame) {
                Ok(Some(Frame::Output(v1::Output { data: Some(data) }))) => Ok(data),
                Ok(Some(Frame::Failure(failure))) => Err((self.failed)(failure)),
                Ok(_) => continue,
                Err(status) => Err(status),
            });
        }
    }
}

/// The status code of a failure that an agent reports.
#[must_use]
pub fn failure_code(failure: &v1::StreamFailure) -> Code {
    match failure.reason.as_str() {
        "NotFound" => Code::NotFound,
        "BadRequest" => Code::InvalidArgument,
        UNAVAILABLE => Code::Unavailable,
        _ => Code::Internal,
    }
}
