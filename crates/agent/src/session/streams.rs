//! Streaming handlers for logs, exec, attach, port-forward, node metrics and pushed images, which a
//! master requests over its session. Each stream is a separate gRPC call on the session's connection, so HTTP/2 flow
//! control keeps a slow reader from blocking other streams.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use quorate_log_archive::LogArchive;
use quorate_objects::pod::holds_output;
use quorate_objects::restart::Handler;
use quorate_proto::v1;
use quorate_proto::v1::agent_frame::Frame;
use quorate_proto::v1::input::Data as In;
use quorate_proto::v1::nodes_client::NodesClient;
use quorate_proto::v1::output::Data as Out;
use quorate_proto::v1::stream_request::Kind;
use quorate_runtime::{
    Attached, ContainerInfo, ExecSpec, LogQuery, Output, OutputChunks, Process, Role, Runtime,
    RuntimeError,
};
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tracing::debug;

use super::resumable::{Input, ResumableStreams};
use super::{image_store, log_archive, node_logs, restart, volume_backup};
use crate::backups::VolumeBackups;
use crate::faults::Faults;
use crate::images::BlobStore;
use crate::pods::plan::{newest, previous, sandbox_ip};
use crate::stats::{Endpoint, Stats};

/// Maximum payload of one message.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;
/// Messages queued for sending before the writer blocks.
const OUTGOING_QUEUE_LEN: usize = 4;
/// Timeout for the master to accept the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the runtime to report the exit code after the output has ended.
const EXIT_CODE_TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What answers the requests that name no pod.
pub struct NodeSources {
    pub stats: Arc<Stats>,
    /// `None` if the node stores no pushed images.
    pub blobs: Option<Arc<BlobStore>>,
    /// `None` if the node has no disk.
    pub backups: Option<Arc<VolumeBackups>>,
    /// `None` if the pods are simulated.
    pub faults: Option<Arc<Faults>>,
    /// `None` if the node has no data directory.
    pub log_archive: Option<Arc<LogArchive>>,
    /// `None` if the node has no data directory.
    pub log_dir: Option<PathBuf>,
    pub restart: Handler,
}

pub(super) struct StreamError {
    pub reason: &'static str,
    pub message: String,
}

impl StreamError {
    fn not_found(message: String) -> Self {
        Self { reason: "NotFound", message }
    }

    pub(super) fn failed(cause: impl std::fmt::Display) -> Self {
        Self { reason: "Failed", message: cause.to_string() }
    }

    fn bad_request(message: String) -> Self {
        Self { reason: "BadRequest", message }
    }
}

impl From<RuntimeError> for StreamError {
    fn from(error: RuntimeError) -> Self {
        let reason = if matches!(error, RuntimeError::NotFound(_)) { "NotFound" } else { "Failed" };
        Self { reason, message: error.to_string() }
    }
}

/// Sends output frames to the master. The channel closes when the client disconnects.
#[derive(Clone)]
pub(super) struct Sink(mpsc::Sender<v1::AgentFrame>);

impl Sink {
    async fn frame(&self, frame: Frame) -> bool {
        self.0.send(v1::AgentFrame { frame: Some(frame) }).await.is_ok()
    }

    pub async fn send(&self, data: Out) -> bool {
        self.frame(Frame::Output(v1::Output { data: Some(data) })).await
    }

    /// Runs `work` until it finishes or the client disconnects. A write to a pod that does not read
    /// blocks, and would otherwise never notice the disconnect.
    async fn while_read(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            () = work => {}
            () = self.0.closed() => {}
        }
    }

    /// Sends data in chunks of at most `CHUNK_BYTES`. Returns false if the client has disconnected.
    pub async fn bytes(&self, from: Output, mut data: Bytes) -> bool {
        while !data.is_empty() {
            let part = data.split_to(data.len().min(CHUNK_BYTES));
            let part = match from {
                Output::Stdout => Out::Stdout(part),
                Output::Stderr => Out::Stderr(part),
            };
            if !self.send(part).await {
                return false;
            }
        }
        true
    }
}

/// Opens the stream that the master requested, and serves it to completion.
pub async fn serve(
    runtime: Arc<dyn Runtime>,
    node_name: String,
    channel: Channel,
    pod: Option<Arc<Pod>>,
    request: v1::StreamRequest,
    sources: NodeSources,
    resumable: ResumableStreams,
) {
    let (sender, receiver) = mpsc::channel(OUTGOING_QUEUE_LEN);
    let sink = Sink(sender);
    sink.frame(Frame::Open(v1::StreamOpen { node_name, id: request.id })).await;
    let mut client = NodesClient::new(channel);
    let opened =
        tokio::time::timeout(OPEN_TIMEOUT, client.stream(ReceiverStream::new(receiver))).await;
    let input = match opened {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => {
            return debug!(error = status.message(), "failed to open stream to master");
        }
        Err(_) => return debug!("timed out opening stream to master"),
    };
    let input = tokio_stream::StreamExt::map_while(input, Result::ok).fuse().boxed();
    let key = request.resume_key.clone();
    let handler =
        |input, output| Box::pin(handle(runtime, pod, request, sources, input, Sink(output)));
    if key.is_empty() {
        handler(input, sink.0).await;
    } else {
        resumable.serve_link(key, input, sink.0, handler).await;
    }
}

async fn handle(
    runtime: Arc<dyn Runtime>,
    pod: Option<Arc<Pod>>,
    request: v1::StreamRequest,
    sources: NodeSources,
    mut input: Input,
    sink: Sink,
) {
    let result = if let Some(Kind::NodeRead(options)) = &request.kind {
        tokio::select! {
            result = read_node(&sources.stats, sources.log_dir, options, &sink) => result,
            () = until_gone(&mut input) => Ok(()),
        }
    } else if let Some(Kind::LogArchive(query)) = &request.kind {
        log_archive::serve(sources.log_archive.as_ref(), query, &sink).await
    } else if let Some(Kind::Restart(options)) = &request.kind {
        restart::serve(sources.restart, options, &sink).await;
        Ok(())
    } else if let Some(Kind::VolumeBackup(wanted)) = &request.kind {
        volume_backup::serve(sources.backups.as_ref(), wanted, &sink).await
    } else if let (Some(Kind::Fault(task)), Some(faults)) = (&request.kind, &sources.faults) {
        match Box::pin(faults.start(task, pod.as_deref())).await {
            Ok(note) => {
                sink.bytes(Output::Stdout, note.into()).await;
                Ok(())
            }
            Err(error) => Err(StreamError::bad_request(error.to_string())),
        }
    } else if let (Some(Kind::ImageStore(wanted)), Some(store)) = (&request.kind, sources.blobs) {
        image_store::serve(store, wanted.clone(), &mut input, &sink).await
    } else {
        dispatch(&runtime, pod.as_deref(), request, &mut input, &sink).await
    };
    if let Err(StreamError { reason, message }) = result {
        let failure = v1::StreamFailure { reason: reason.to_owned(), message };
        sink.frame(Frame::Failure(failure)).await;
    }
    // Wait for the master to close the call. Dropping `input` first would reset it and lose the
    // last frames.
    drop(sink);
    until_gone(&mut input).await;
}

async fn dispatch(
    runtime: &Arc<dyn Runtime>,
    pod: Option<&Pod>,
    request: v1::StreamRequest,
    input: &mut Input,
    sink: &Sink,
) -> Result<(), StreamError> {
    let pod = pod.filter(|pod| pod.metadata.uid.as_deref() == Some(&request.uid));
    let pod = pod.ok_or_else(|| {
        StreamError::not_found(format!(
            "pod \"{}\" is not on its node yet, or was removed",
            request.pod
        ))
    })?;
    let records = runtime.list(Some(&request.uid)).await?;
    match request.kind {
        Some(Kind::Logs(options)) => tokio::select! {
            result = logs(runtime, pod, &records, &options, sink) => result,
            () = until_gone(input) => Ok(()),
        },
        Some(Kind::Exec(options)) => {
            let record = running(pod, &records, &options.container)?;
            exec(runtime, record, options, input, sink).await
        }
        Some(Kind::Attach(options)) => {
            let newest = find(&records, known(pod, &options.container)?, false);
            let record = match newest.filter(|_| holds_output(pod)) {
                Some(record) => record,
                None => running(pod, &records, &options.container)?,
            };
            let attached = runtime.attach(&record.id, options.stdin).await?;
            let wanted = OutputFilter { stdout: options.stdout, stderr: options.stderr };
            tokio::select! {
                result = copy_output(attached.output, wanted, sink) => result,
                () = sink.while_read(
                    copy_input(runtime, &attached.process, attached.input, input),
                ) => Ok(()),
            }
        }
        Some(Kind::PortForward(options)) => {
            port_forward(runtime, &records, options.port, input, sink).await
        }
        Some(Kind::PortCheck(options)) if runtime.runs_processes() => tokio::select! {
            result = check_port(&records, options.port, sink) => result,
            () = until_gone(input) => Ok(()),
        },
        Some(
            Kind::NodeRead(_)
            | Kind::PortCheck(_)
            | Kind::ImageStore(_)
            | Kind::VolumeBackup(_)
            | Kind::Fault(_)
            | Kind::Restart(_)
            | Kind::LogArchive(_),
        )
        | None => Err(unknown_kind()),
    }
}

pub(super) fn unknown_kind() -> StreamError {
    StreamError::bad_request("this agent is too old for this kind of stream".into())
}

async fn read_node(
    stats: &Stats,
    log_dir: Option<PathBuf>,
    options: &v1::NodeReadOptions,
    sink: &Sink,
) -> Result<(), StreamError> {
    if let Some(path) = options.path.strip_prefix("logs/") {
        return node_logs::serve(log_dir, path, sink).await;
    }
    let endpoint = Endpoint::of(options).ok_or_else(unknown_kind)?;
    // Never return "NotFound", which masters of 0.4 take for an agent that is too old.
    let body = stats.read(endpoint).await.map_err(StreamError::failed)?;
    sink.bytes(Output::Stdout, Bytes::from(body)).await;
    Ok(())
}

/// Discards input until the client disconnects.
async fn until_gone(input: &mut Input) {
    while input.next().await.is_some() {}
}

async fn exec(
    runtime: &Arc<dyn Runtime>,
    record: &ContainerInfo,
    options: v1::ExecOptions,
    input: &mut Input,
    sink: &Sink,
) -> Result<(), StreamError> {
    let spec = ExecSpec {
        command: options.command,
        stdin: options.stdin,
        stdout: options.stdout || options.tty,
        stderr: options.stderr && !options.tty,
        tty: options.tty,
    };
    let Attached { process, input: writer, output } = runtime.exec(&record.id, &spec).await?;
    let Process::Exec(exec) = &process else { return Ok(()) };
    let wanted = OutputFilter { stdout: spec.stdout, stderr: spec.stderr };
    tokio::select! {
        // Check for a disconnect first: it also ends the output copy, which would look like a
        // normal exit.
        biased;
        () = sink.while_read(copy_input(runtime, &process, writer, input)) => {
            // The client has disconnected, so kill the process, which would otherwise leak.
            if let Err(error) = runtime.exec_kill(exec).await {
                debug!(%error, "failed to kill exec process after client disconnect");
            }
            return Ok(());
        }
        poured = copy_output(output, wanted, sink) => poured?,
    }
    let code = tokio::time::timeout(EXIT_CODE_TIMEOUT, async {
        loop {
            if let Some(code) = runtime.exec_result(exec).await? {
                return Ok::<_, StreamError>(code);
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    });
    let still_running =
        |_| StreamError::failed("the command closed its output but is still running");
    let code = code.await.map_err(still_running)??;
    sink.send(Out::Exit(v1::Exit { code })).await;
    Ok(())
}

#[derive(Clone, Copy)]
struct OutputFilter {
    stdout: bool,
    stderr: bool,
}

/// Forwards a process's output until it ends or the client disconnects.
async fn copy_output(
    mut output: OutputChunks,
    wanted: OutputFilter,
    sink: &Sink,
) -> Result<(), StreamError> {
    while let Some(piece) = output.next().await {
        let (from, data) = piece?;
        let wanted = match from {
            Output::Stdout => wanted.stdout,
            Output::Stderr => wanted.stderr,
        };
        if wanted && !sink.bytes(from, data).await {
            return Ok(());
        }
    }
    Ok(())
}

/// Forwards the client's input. Returns only when the client disconnects.
async fn copy_input(
    runtime: &Arc<dyn Runtime>,
    process: &Process,
    writer: std::pin::Pin<Box<dyn AsyncWrite + Send>>,
    input: &mut Input,
) {
    let mut writer = Some(writer);
    while let Some(message) = input.next().await {
        match message.data {
            Some(In::Stdin(data)) => {
                if let Some(open) = &mut writer {
                    // The process may have closed its standard input, or ended.
                    let written = async {
                        open.write_all(&data).await?;
                        open.flush().await
                    };
                    if written.await.is_err() {
                        writer = None;
                    }
                }
            }
            Some(In::End(_)) => {
                if let Some(mut open) = writer.take() {
                    let _ = open.shutdown().await;
                }
            }
            Some(In::Resize(size)) => {
                let number = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
                let (columns, rows) = (number(size.columns), number(size.rows));
                if let Err(error) = runtime.resize(process, columns, rows).await {
                    debug!(%error, "failed to resize terminal");
                }
            }
            None => {}
        }
    }
}

async fn port_forward(
    runtime: &Arc<dyn Runtime>,
    records: &[ContainerInfo],
    port: u32,
    input: &mut Input,
    sink: &Sink,
) -> Result<(), StreamError> {
    let sandbox = records
        .iter()
        .filter(|r| r.role == Role::Sandbox && r.is_running())
        .max_by_key(|r| r.attempt)
        .ok_or_else(|| StreamError::not_found("the pod sandbox is not running".into()))?;
    let port = u16::try_from(port).unwrap_or_default();
    let (mut reader, mut writer) = tokio::io::split(runtime.connect(&sandbox.id, port).await?);
    let upwards = async {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        loop {
            buffer.reserve(CHUNK_BYTES);
            let count = reader.read_buf(&mut buffer).await.map_err(StreamError::failed)?;
            if count == 0 || !sink.bytes(Output::Stdout, buffer.split().freeze()).await {
                return Ok::<_, StreamError>(());
            }
        }
    };
    let downwards = async {
        while let Some(message) = input.next().await {
            match message.data {
                // Ignore write errors: a pod that has stopped reading may still send data.
                Some(In::Stdin(data)) => drop(writer.write_all(&data).await),
                Some(In::End(_)) => drop(writer.shutdown().await),
                _ => {}
            }
        }
    };
    tokio::select! {
        result = upwards => result,
        () = sink.while_read(downwards) => Ok(()),
    }
}

/// Connects as an ingress controller does. A port-forward would use the pod's loopback address.
async fn check_port(records: &[ContainerInfo], port: u32, sink: &Sink) -> Result<(), StreamError> {
    let ip = sandbox_ip(records).ok_or_else(|| StreamError::failed("the pod has no IP"))?;
    let port = u16::try_from(port).map_err(StreamError::failed)?;
    let code = match quorate_host::Stream::connect(&ip.to_string(), port).await {
        Ok(_) => 0,
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => 1,
        Err(error) => return Err(StreamError::failed(error)),
    };
    sink.send(Out::Exit(v1::Exit { code })).await;
    Ok(())
}

async fn logs(
    runtime: &Arc<dyn Runtime>,
    pod: &Pod,
    records: &[ContainerInfo],
    options: &v1::LogOptions,
    sink: &Sink,
) -> Result<(), StreamError> {
    let name = known(pod, &options.container)?;
    let record = find(records, name, options.previous).ok_or_else(|| {
        let which = if options.previous { "previous terminated container" } else { "container" };
        let pod = pod.metadata.name.as_deref().unwrap_or_default();
        StreamError::bad_request(format!("{which} \"{name}\" in pod \"{pod}\" not found"))
    })?;
    let query = log_query(options)?;
    let mut pieces = runtime.logs(&record.id, &query).await?.ready_chunks(64);
    let limit = usize::try_from(options.limit_bytes).ok().filter(|bytes| *bytes > 0);
    let mut left = limit.unwrap_or(usize::MAX);
    while let Some(group) = pieces.next().await {
        let mut data = BytesMut::new();
        let mut failure = None;
        for piece in group {
            match piece {
                Ok(piece) => data.extend_from_slice(&piece),
                Err(error) => failure = Some(error),
            }
        }
        data.truncate(left);
        left -= data.len();
        if !sink.bytes(Output::Stdout, data.freeze()).await {
            return Ok(());
        }
        if let Some(failure) = failure {
            return Err(failure.into());
        }
        if left == 0 {
            break;
        }
    }
    Ok(())
}

fn log_query(options: &v1::LogOptions) -> Result<LogQuery, StreamError> {
    let ago = i64::try_from(options.since_seconds).unwrap_or(i64::MAX);
    let ago = (ago > 0).then(|| quorate_objects::time::timestamp().as_second().saturating_sub(ago));
    let text = &options.since_time;
    let time = (!text.is_empty()).then(|| text.parse().map(Timestamp::as_second)).transpose();
    let time = time.map_err(|_| {
        StreamError::bad_request(format!("sinceTime {text:?} is not a valid RFC 3339 time"))
    })?;
    let without = match options.stream.as_str() {
        "" | "All" => None,
        "Stdout" => Some(Output::Stderr),
        "Stderr" => Some(Output::Stdout),
        other => {
            let message = format!("invalid stream {other:?}: must be All, Stdout or Stderr");
            return Err(StreamError::bad_request(message));
        }
    };
    Ok(LogQuery {
        follow: options.follow && !options.previous,
        timestamps: options.timestamps,
        tail: u64::try_from(options.tail_lines).ok(),
        since: time.or(ago),
        without,
    })
}

/// Validates a container name. An empty name selects the pod's only container.
fn known<'a>(pod: &'a Pod, name: &str) -> Result<&'a str, StreamError> {
    let Some(spec) = &pod.spec else {
        return Err(StreamError::not_found("the pod has no spec".into()));
    };
    let main = spec.containers.iter().map(|c| c.name.as_str());
    let init = spec.init_containers.iter().flatten().map(|c| c.name.as_str());
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(|c| c.name.as_str());
    let all: Vec<&str> = main.chain(init).chain(ephemeral).collect();
    match all.iter().find(|known| **known == name) {
        Some(found) => return Ok(found),
        None if name.is_empty() && spec.containers.len() == 1 => return Ok(all[0]),
        None => {}
    }
    let pod = pod.metadata.name.as_deref().unwrap_or_default();
    let choices = all.join(" ");
    Err(if name.is_empty() {
        StreamError::bad_request(format!(
            "a container name must be given for pod \"{pod}\", choose one of: [{choices}]"
        ))
    } else {
        StreamError::not_found(format!(
            "container \"{name}\" is not in pod \"{pod}\", choose one of: [{choices}]"
        ))
    })
}

/// The running container of this name.
fn running<'a>(
    pod: &Pod,
    records: &'a [ContainerInfo],
    name: &str,
) -> Result<&'a ContainerInfo, StreamError> {
    let name = known(pod, name)?;
    let record = find(records, name, false);
    record
        .filter(|record| record.is_running())
        .ok_or_else(|| StreamError::bad_request(format!("container \"{name}\" is not running")))
}

fn find<'a>(records: &'a [ContainerInfo], name: &str, last: bool) -> Option<&'a ContainerInfo> {
    [Role::App, Role::Init, Role::Ephemeral].into_iter().find_map(|role| {
        if last { previous(records, role, name) } else { newest(records, role, name) }
    })
}

#[cfg(test)]
#[path = "streams_test.rs"]
mod tests;
