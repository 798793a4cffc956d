//! Node calls: resource usage, and pod streams (logs, exec, attach, port-forward).

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_proto::v1;
use quorate_proto::v1::link_start::Options;
use quorate_proto::v1::nodes_client::NodesClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Streaming};

use crate::error::{Outcome, classify};
use crate::link;
use crate::transport::attempt::AttemptChannel;
use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError, MAX_RESPONSE_BYTES};

/// Long enough for a master to give up on each of 500 nodes.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) fn nodes(channel: AttemptChannel) -> NodesClient<AttemptChannel> {
    NodesClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

pub(crate) fn unavailable(text: &str) -> ClientError {
    ClientError::new(Code::Unavailable, "Unavailable", text)
}

pub(crate) fn stream_error(status: tonic::Status) -> ClientError {
    match classify(status) {
        Outcome::Final(error) | Outcome::Unavailable(error) => error,
        Outcome::NotSent(text) | Outcome::Rejected(text) | Outcome::Interrupted(text) => {
            unavailable(&text)
        }
    }
}

/// The error of a pod stream that is a plain call.
fn plain_error(status: tonic::Status) -> ClientError {
    match classify(status) {
        Outcome::Final(error) | Outcome::Unavailable(error) => error,
        Outcome::Rejected(text) => unavailable(&text),
        Outcome::NotSent(_) | Outcome::Interrupted(_) => unavailable(
            "the connection to the master was lost, and that master or the pod's agent is too old \
             to resume streams; upgrade the cluster",
        ),
    }
}

/// Where the output of a pod stream comes from.
enum Source<T> {
    Resumable(link::OutputReceiver),
    /// One call, which ends with its master: for masters before 0.4 and agents before 0.3.
    Plain(Box<Streaming<T>>),
}

impl Client {
    /// What nodes and pods use, as the nodes measured it last.
    ///
    /// # Errors
    /// When no master answers.
    pub async fn usage(&self) -> Result<Vec<v1::NodeUsage>, ClientError> {
        let request = v1::GetUsageRequest {};
        let answer =
            call(&self.pool, &self.options, "usage", RetryPolicy::Safe, request, |c, r| async {
                nodes(c).get_usage(r).await
            });
        Ok(answer.await?.nodes)
    }

    /// Searches the logs of removed containers. Calls `each` for every node that has some, or that
    /// could not be searched.
    ///
    /// # Errors
    /// `NotFound` for the namespace, `Unimplemented` from a master before 0.4, `Unavailable` when
    /// the search breaks off.
    pub async fn archived_logs(
        &self,
        request: v1::ArchivedLogsRequest,
        mut each: impl FnMut(v1::ArchivedLogsResponse),
    ) -> Result<(), ClientError> {
        let what = "archived logs";
        let incoming = call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| {
            let request = Request::new(r.into_inner());
            async move { nodes(c).archived_logs(request).await }
        });
        let mut incoming = Box::pin(incoming).await?;
        loop {
            let next = tokio::time::timeout(ARCHIVE_TIMEOUT, incoming.message()).await;
            let next = next.map_err(|_| unavailable("timed out searching the archived logs"))?;
            let Some(answer) = next.map_err(stream_error)? else { return Ok(()) };
            each(answer);
        }
    }

    /// Reads a container's log.
    ///
    /// # Errors
    /// `NotFound` for pod or container, `BadRequest` when a container must be chosen,
    /// `Unavailable` when the pod's node is not connected.
    pub async fn logs(
        &self,
        namespace: &str,
        pod: &str,
        options: v1::LogOptions,
    ) -> Result<LogStream, ClientError> {
        let what = format!("logs of pod {pod:?}");
        let resumable = link::open(self, &what, namespace, pod, Options::Logs(options.clone()));
        if let Some((_, output)) = Box::pin(resumable).await? {
            return Ok(LogStream(Source::Resumable(output)));
        }
        let request = v1::LogsRequest {
            namespace: namespace.to_owned(),
            pod: pod.to_owned(),
            options: Some(options),
        };
        // The deadline would end a stream that is followed: it holds for the beginning only.
        let incoming =
            call(&self.pool, &self.options, &what, RetryPolicy::Safe, request, |c, r| {
                let request = Request::new(r.into_inner());
                async move { nodes(c).logs(request).await }
            });
        Ok(LogStream(Source::Plain(Box::new(incoming.await?))))
    }
}

/// Input messages that can be queued before the sender blocks.
pub(crate) const INPUT_QUEUE_LEN: usize = 8;

/// Both directions of a program in a container, or of a connection to a pod's port. Ends when
/// both are dropped.
pub struct PodStream {
    /// To it.
    pub input: PodInput,
    /// From it.
    pub output: PodOutput,
}

/// The way to a container.
#[derive(Clone)]
pub struct PodInput(mpsc::Sender<v1::Input>);

impl PodInput {
    /// Sends bytes; waits when the container is slow.
    ///
    /// # Errors
    /// When the stream is over.
    pub async fn write(&self, mut data: Bytes) -> Result<(), ClientError> {
        const CHUNK_BYTES: usize = 64 * 1024;
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(CHUNK_BYTES));
            self.send(v1::input::Data::Stdin(piece)).await?;
        }
        Ok(())
    }

    /// Nothing more comes.
    ///
    /// # Errors
    /// When the stream is over.
    pub async fn end(&self) -> Result<(), ClientError> {
        self.send(v1::input::Data::End(true)).await
    }

    /// The terminal has this size now.
    ///
    /// # Errors
    /// When the stream is over.
    pub async fn resize(&self, columns: u32, rows: u32) -> Result<(), ClientError> {
        self.send(v1::input::Data::Resize(v1::TerminalSize { columns, rows })).await
    }

    async fn send(&self, data: v1::input::Data) -> Result<(), ClientError> {
        let sent = self.0.send(v1::Input { data: Some(data) }).await;
        sent.map_err(|_| unavailable("the stream is closed"))
    }
}

/// What comes from a container.
pub struct PodOutput(Source<v1::Output>);

impl PodOutput {
    /// Waits for more; `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// When it breaks off: the container or its node has gone, or no master can resume it.
    pub async fn next(&mut self) -> Result<Option<v1::output::Data>, ClientError> {
        let incoming = match &mut self.0 {
            Source::Resumable(output) => return output.recv().await.transpose(),
            Source::Plain(incoming) => incoming,
        };
        loop {
            match incoming.message().await.map_err(plain_error)? {
                Some(v1::Output { data: Some(data) }) => return Ok(Some(data)),
                Some(v1::Output { data: None }) => {}
                None => return Ok(None),
            }
        }
    }
}

/// The kinds of streams: what they begin with, and how they carry input.
macro_rules! pod_stream {
    ($(#[$doc:meta])* $name:ident, $kind:ident, $options:ty, $request:ident, $start:ident,
     $module:ident) => {
        $(#[$doc])*
        ///
        /// # Errors
        /// `NotFound` for pod or container, `BadRequest` when that does not run or cannot,
        /// `Unavailable` when the pod's node is not connected.
        pub async fn $name(
            &self,
            namespace: &str,
            pod: &str,
            options: $options,
        ) -> Result<PodStream, ClientError> {
            use v1::$module::Message;
            let what = format!("{} with pod {pod:?}", stringify!($name));
            let kind = Options::$kind(Clone::clone(&options));
            let resumable = link::open(self, &what, namespace, pod, kind);
            if let Some((input, output)) = Box::pin(resumable).await? {
                let output = PodOutput(Source::Resumable(output));
                return Ok(PodStream { input: PodInput(input), output });
            }
            let request = v1::$start {
                namespace: namespace.to_owned(),
                pod: pod.to_owned(),
                options: Some(options),
            };
            let open = |channel: AttemptChannel, start: Request<v1::$start>| async move {
                let (sender, receiver) = mpsc::channel(INPUT_QUEUE_LEN);
                let message = |message| v1::$request { message: Some(message) };
                let first = message(Message::Start(start.into_inner()));
                let rest = ReceiverStream::new(receiver).map(move |i| message(Message::Input(i)));
                let requests = futures::stream::once(std::future::ready(first)).chain(rest);
                let response = nodes(channel).$name(requests).await?;
                Ok(response.map(|output| PodStream {
                    input: PodInput(sender),
                    output: PodOutput(Source::Plain(Box::new(output))),
                }))
            };
            call(&self.pool, &self.options, &what, RetryPolicy::Unsafe, request, open).await
        }
    };
}

impl Client {
    pod_stream! {
        /// Runs a command in a container.
        exec, Exec, v1::ExecOptions, ExecRequest, ExecStart, exec_request
    }
    pod_stream! {
        /// Joins a container's main process.
        attach, Attach, v1::AttachOptions, AttachRequest, AttachStart, attach_request
    }
    pod_stream! {
        /// Connects to a TCP port of a pod: one connection.
        port_forward, PortForward, v1::PortForwardOptions, PortForwardRequest, PortForwardStart,
        port_forward_request
    }
}

/// A container's log as it comes.
pub struct LogStream(Source<v1::LogChunk>);

impl LogStream {
    /// Waits for more; `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// When the log breaks off: the container or its node has gone, or no master can resume it.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        use v1::output::Data;
        Ok(match &mut self.0 {
            Source::Resumable(output) => match output.recv().await.transpose()? {
                Some(Data::Stdout(data) | Data::Stderr(data)) => Some(data),
                Some(Data::Exit(_)) | None => None,
            },
            Source::Plain(incoming) => {
                incoming.message().await.map_err(plain_error)?.map(|chunk| chunk.data)
            }
        })
    }
}
