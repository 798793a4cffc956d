//! Node calls: resource usage, and pod streams (logs, exec, attach, port-forward).

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use quorate_proto::v1::link_start::Options;
use quorate_proto::v1::nodes_client::NodesClient;
use tokio::sync::mpsc;
use tonic::{Code, Request};

use crate::error::{Outcome, classify};
use crate::link;
use crate::transport::attempt::AttemptChannel;
use crate::transport::call::RetryPolicy::Safe;
use crate::transport::call::rpc;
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

impl Client {
    /// What nodes and pods use, as the nodes measured it last.
    pub async fn usage(&self) -> Result<Vec<v1::NodeUsage>, ClientError> {
        Ok(self.call("usage", Safe, v1::GetUsageRequest {}, rpc!(nodes, get_usage)).await?.nodes)
    }

    /// Searches the logs of removed containers. Calls `each` for every node that has some, or that
    /// could not be searched.
    ///
    /// # Errors
    /// `NotFound` for the namespace, `Unavailable` when the search breaks off.
    pub async fn archived_logs(
        &self,
        request: v1::ArchivedLogsRequest,
        mut each: impl FnMut(v1::ArchivedLogsResponse),
    ) -> Result<(), ClientError> {
        let incoming = self.call("archived logs", Safe, request, |c, r| {
            // Without the call's deadline, which would end the stream.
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
        let (_, output) = link::open(self, what, namespace, pod, Options::Logs(options)).await?;
        Ok(LogStream(output))
    }

    /// Runs a command in a container.
    ///
    /// # Errors
    /// `NotFound` for pod or container, `BadRequest` when that is not running, `Unavailable` when the
    /// pod's node is not connected.
    pub async fn exec(
        &self,
        namespace: &str,
        pod: &str,
        options: v1::ExecOptions,
    ) -> Result<PodStream, ClientError> {
        self.open("exec", namespace, pod, Options::Exec(options)).await
    }

    /// Attaches to a container's main process. Fails like [`Self::exec`].
    pub async fn attach(
        &self,
        namespace: &str,
        pod: &str,
        options: v1::AttachOptions,
    ) -> Result<PodStream, ClientError> {
        self.open("attach", namespace, pod, Options::Attach(options)).await
    }

    /// Opens one connection to a TCP port of a pod. Fails like [`Self::exec`].
    pub async fn port_forward(
        &self,
        namespace: &str,
        pod: &str,
        options: v1::PortForwardOptions,
    ) -> Result<PodStream, ClientError> {
        self.open("port_forward", namespace, pod, Options::PortForward(options)).await
    }

    async fn open(
        &self,
        verb: &str,
        namespace: &str,
        pod: &str,
        options: Options,
    ) -> Result<PodStream, ClientError> {
        let what = format!("{verb} with pod {pod:?}");
        let (input, output) = link::open(self, what, namespace, pod, options).await?;
        Ok(PodStream { input: PodInput(input), output: PodOutput(output) })
    }
}

/// Input messages that can be queued before the sender blocks.
pub(crate) const INPUT_QUEUE_LEN: usize = 8;

/// Both directions of a program in a container, or of a connection to a pod's port. Ends when
/// both are dropped.
pub struct PodStream {
    pub input: PodInput,
    pub output: PodOutput,
}

/// The input of a [`PodStream`]. Its methods fail once the stream has ended.
#[derive(Clone)]
pub struct PodInput(mpsc::Sender<v1::Input>);

impl PodInput {
    /// Sends bytes; waits when the container is slow.
    pub async fn write(&self, mut data: Bytes) -> Result<(), ClientError> {
        const CHUNK_BYTES: usize = 64 * 1024;
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(CHUNK_BYTES));
            self.send(v1::input::Data::Stdin(piece)).await?;
        }
        Ok(())
    }

    /// Closes standard input.
    pub async fn end(&self) -> Result<(), ClientError> {
        self.send(v1::input::Data::End(true)).await
    }

    /// Resizes the terminal.
    pub async fn resize(&self, columns: u32, rows: u32) -> Result<(), ClientError> {
        self.send(v1::input::Data::Resize(v1::TerminalSize { columns, rows })).await
    }

    async fn send(&self, data: v1::input::Data) -> Result<(), ClientError> {
        let sent = self.0.send(v1::Input { data: Some(data) }).await;
        sent.map_err(|_| unavailable("the stream is closed"))
    }
}

/// The output of a [`PodStream`].
pub struct PodOutput(link::OutputReceiver);

impl PodOutput {
    /// Waits for more; `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// When it breaks off: the container or its node has gone, or no master can resume it.
    pub async fn next(&mut self) -> Result<Option<v1::output::Data>, ClientError> {
        self.0.recv().await.transpose()
    }
}

/// A container's log as it comes.
pub struct LogStream(link::OutputReceiver);

impl LogStream {
    /// Waits for more; `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// When the log breaks off: the container or its node has gone, or no master can resume it.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        use v1::output::Data;
        Ok(match self.0.recv().await.transpose()? {
            Some(Data::Stdout(data) | Data::Stderr(data)) => Some(data),
            Some(Data::Exit(_)) | None => None,
        })
    }
}
