//! Pod stream relay for logs, exec, attach and port-forward, which also carries node metrics.
//!
//! The master requests a stream over the node's session, and the agent opens a `Nodes.Stream` call
//! on the same connection. HTTP/2 then provides flow control in both directions. Closing either end
//! closes the other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::kinds;
use quorate_objects::node::AGENT_TOO_OLD;
use quorate_pod_streams::{Output, PodStream, failure_code};
use quorate_proto::v1;
use quorate_proto::v1::agent_frame::Frame;
use quorate_proto::v1::input::Data;
use quorate_proto::v1::master_message::Message as ToAgent;
use quorate_proto::v1::stream_request::Kind;
use quorate_registry::{Consistency, WriteOptions};
use quorate_serve::auth::User;
use quorate_serve::error::{bad_request, registry_status, status, unavailable};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status, Streaming};

use crate::Shared;
use crate::admission::too_old;
use crate::table::{AgentEnd, Session};

/// How long to wait for a node's agent to connect to this master.
pub(crate) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of the linearizable read of the pod.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the agent to open its end of a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first message of a client's or agent's stream.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Messages buffered for the container before the sender blocks.
const INPUT_BUFFER: usize = 8;
/// Maximum size of a response from a node's kubelet endpoints.
const MAX_NODE_RESPONSE_BYTES: usize = 32 << 20;

fn failed(failure: v1::StreamFailure) -> Status {
    let code = failure_code(&failure);
    let reason = if code == Code::Internal { "StreamFailed" } else { &failure.reason };
    status(code, reason, failure.message)
}

/// Opens a stream to a pod. An empty container name selects the pod's default container.
pub async fn open(
    shared: &Shared,
    namespace: &str,
    name: &str,
    kind: Kind,
) -> Result<PodStream, Status> {
    let (session, ask) = locate(shared, namespace, name, Some(kind), false).await?;
    ask_agent(&session, ask).await
}

/// Identifies the resumable stream that a link (one connection of that stream) belongs to.
pub struct Resume {
    pub key: Bytes,
    /// Whether this is a reconnect, so that the stream may already exist on the agent.
    pub is_retry: bool,
}

/// Opens a link of a resumable stream. If `kind` is `None`, only checks that the pod's agent is
/// connected.
pub async fn open_link(
    shared: &Shared,
    (namespace, name): (&str, &str),
    kind: Option<Kind>,
    resume: Resume,
) -> Result<Option<PodStream>, Status> {
    let (session, ask) = locate(shared, namespace, name, kind, resume.is_retry).await?;
    if ask.kind.is_none() {
        return Ok(None);
    }
    ask_agent(&session, v1::StreamRequest { resume_key: resume.key, ..ask }).await.map(Some)
}

/// Finds the session of a pod's agent and builds the stream request. `may_be_completed` accepts a
/// completed pod, whose final output the agent may still have buffered.
async fn locate(
    shared: &Shared,
    namespace: &str,
    name: &str,
    mut kind: Option<Kind>,
    may_be_completed: bool,
) -> Result<(Arc<Session>, v1::StreamRequest), Status> {
    let read = shared.registry.get(&kinds::POD, namespace, name, Consistency::Linearizable);
    let object = tokio::time::timeout(READ_TIMEOUT, read)
        .await
        .map_err(|_| status(Code::DeadlineExceeded, "Timeout", "timed out reading the pod"))?
        .map_err(registry_status)?;
    let pod = object.typed::<Pod>().map_err(registry_status)?;
    if let Some(kind) = &mut kind {
        check(&pod, name, kind)?;
        let is_held = matches!(kind, Kind::Attach(_)) && quorate_objects::pod::holds_output(&pod);
        if !may_be_completed && !is_held && !matches!(kind, Kind::Logs(_)) {
            running(&pod, name)?;
        }
    }
    let node = quorate_objects::pod::node_name(&pod).filter(|node| !node.is_empty());
    let node = node.ok_or_else(|| unscheduled(&pod, name))?;
    let session = shared.table.find(node, RECONNECT_TIMEOUT).await.ok_or_else(|| {
        let text = format!("node {node:?}, where pod {name:?} runs, is not connected");
        status(Code::Unavailable, "NodeNotConnected", text)
    })?;
    let ask = v1::StreamRequest {
        namespace: namespace.to_owned(),
        pod: name.to_owned(),
        uid: object.uid().to_owned(),
        kind,
        ..Default::default()
    };
    Ok((session, ask))
}

/// Reads one of a node's kubelet endpoints. The caller sets the timeout.
pub async fn read_node(
    shared: &Shared,
    node: &str,
    options: v1::NodeReadOptions,
) -> Result<Vec<u8>, Status> {
    // Check that the Node exists only if it has no session, which usually saves a linearizable
    // read.
    if shared.table.now(node).is_none() {
        let read = shared.registry.get(&kinds::NODE, "", node, Consistency::Linearizable);
        read.await.map_err(registry_status)?;
    }
    let session = shared.table.find(node, RECONNECT_TIMEOUT).await.ok_or_else(|| {
        status(Code::Unavailable, "NodeNotConnected", format!("node {node:?} is not connected"))
    })?;
    let ask = v1::StreamRequest { kind: Some(Kind::NodeRead(options)), ..Default::default() };
    let mut stream = ask_agent(&session, ask).await?;
    let mut body = Vec::new();
    while let Some(chunk) = stream.output.next().await {
        let v1::output::Data::Stdout(data) = chunk? else { continue };
        if body.len() + data.len() > MAX_NODE_RESPONSE_BYTES {
            let text =
                format!("the response of node {node:?} exceeds {MAX_NODE_RESPONSE_BYTES} bytes");
            return Err(status(Code::Internal, "StreamFailed", text));
        }
        body.extend_from_slice(&data);
    }
    Ok(body)
}

pub(crate) async fn ask_agent(
    session: &Arc<Session>,
    ask: v1::StreamRequest,
) -> Result<PodStream, Status> {
    if session.is_too_old {
        return Err(status(Code::FailedPrecondition, AGENT_TOO_OLD, too_old(&session.node)));
    }
    let (sender, joined) = oneshot::channel();
    let waiting = session.expect_stream(sender);
    let ask = v1::StreamRequest { id: waiting.id, ..ask };
    if session.send(ToAgent::StreamRequest(ask)).await.is_none() {
        return Err(lost(&session.node));
    }
    let joined = tokio::select! {
        joined = tokio::time::timeout(OPEN_TIMEOUT, joined) => joined,
        () = session.ended.cancelled() => return Err(lost(&session.node)),
    };
    match joined {
        Ok(Ok(AgentEnd { frames, input })) => {
            // The stream outlives the session, which the agent replaces when it renews its
            // certificate.
            let node = session.node.clone();
            Ok(PodStream {
                input,
                output: Output::new(frames.map_err(move |_| lost(&node)), failed),
            })
        }
        _ => Err(unavailable(format!("node {:?} did not open the stream in time", session.node))),
    }
}

/// Handles `Nodes.Stream`: connects the agent's end of a stream to the request that is waiting for
/// it.
pub async fn join(
    shared: &Shared,
    caller: Option<Arc<User>>,
    mut frames: Streaming<v1::AgentFrame>,
) -> Result<BoxStream<'static, Result<v1::Input, Status>>, Status> {
    let first = first_message(&mut frames, FIRST_MESSAGE_TIMEOUT, "StreamOpen").await?;
    let Some(Frame::Open(open)) = first.and_then(|frame| frame.frame) else {
        return Err(bad_request("a stream must begin with StreamOpen"));
    };
    crate::session::check_node(caller.as_deref(), &open.node_name)?;
    let gone = || status(Code::NotFound, "NotFound", "no pending request for this stream");
    let session = shared.table.now(&open.node_name).ok_or_else(gone)?;
    let waiting = session.take_stream(open.id).ok_or_else(gone)?;
    let (input, receiver) = mpsc::channel(INPUT_BUFFER);
    waiting.send(AgentEnd { frames, input }).map_err(|_| gone())?;
    let cancel = shared.cancel.clone();
    let inputs = ReceiverStream::new(receiver).map(Ok);
    // The stream ends when the client disconnects, or at shutdown so that it does not keep this
    // master running.
    Ok(inputs.take_until(cancel.cancelled_owned()).boxed())
}

/// A client message of an exec, attach or port-forward call.
pub trait Request: Send + 'static {
    /// Converts the message. `None` if it is empty or a start message lacks its options.
    fn part(self) -> Option<CallerMessage>;
}

/// A message from the client of a pod stream.
pub enum CallerMessage {
    /// The first message: namespace, pod name and stream kind.
    Start(String, String, Kind),
    /// Any later message.
    Input(v1::Input),
}

impl Request for v1::ExecRequest {
    fn part(self) -> Option<CallerMessage> {
        use v1::exec_request::Message;
        Some(match self.message? {
            Message::Start(s) => CallerMessage::Start(s.namespace, s.pod, Kind::Exec(s.options?)),
            Message::Input(input) => CallerMessage::Input(input),
        })
    }
}

impl Request for v1::AttachRequest {
    fn part(self) -> Option<CallerMessage> {
        use v1::attach_request::Message;
        Some(match self.message? {
            Message::Start(s) => CallerMessage::Start(s.namespace, s.pod, Kind::Attach(s.options?)),
            Message::Input(input) => CallerMessage::Input(input),
        })
    }
}

impl Request for v1::PortForwardRequest {
    fn part(self) -> Option<CallerMessage> {
        use v1::port_forward_request::Message;
        Some(match self.message? {
            Message::Start(s) => {
                CallerMessage::Start(s.namespace, s.pod, Kind::PortForward(s.options?))
            }
            Message::Input(input) => CallerMessage::Input(input),
        })
    }
}

/// Serves a gRPC exec, attach or port-forward call. The first message selects the pod and options;
/// later messages are forwarded to the container.
pub async fn serve<R: Request>(
    shared: &Shared,
    caller: Option<Arc<User>>,
    mut requests: Streaming<R>,
) -> Result<BoxStream<'static, Result<v1::Output, Status>>, Status> {
    let first = start_message(&mut requests).await?;
    let Some(CallerMessage::Start(namespace, pod, kind)) = first.and_then(Request::part) else {
        return Err(bad_request("the first message must be a start message with options"));
    };
    admit(shared, caller.as_deref(), &namespace, &pod, &kind).await?;
    let PodStream { input, output } = open(shared, &namespace, &pod, kind).await?;
    // Task "stream input": ends with the client's request stream, or when the response stream is
    // dropped.
    let pump = AbortOnDropHandle::new(tokio::spawn(pump(requests, input)));
    let next = |(mut output, pump): (Output, AbortOnDropHandle<()>)| async move {
        let item = output.next().await?.map(|data| v1::Output { data: Some(data) });
        Some((item, (output, pump)))
    };
    Ok(futures::stream::unfold((output, pump), next).boxed())
}

/// Reads the first message of a client's stream.
pub(crate) async fn start_message<R>(requests: &mut Streaming<R>) -> Result<Option<R>, Status> {
    first_message(requests, FIRST_MESSAGE_TIMEOUT, "the start message").await
}

pub(crate) async fn first_message<R>(
    stream: &mut Streaming<R>,
    timeout: Duration,
    what: &str,
) -> Result<Option<R>, Status> {
    let late =
        |_| status(Code::DeadlineExceeded, "Timeout", format!("timed out waiting for {what}"));
    tokio::time::timeout(timeout, stream.message()).await.map_err(late)?
}

/// Authorizes and admits a gRPC caller's stream.
pub(crate) async fn admit(
    shared: &Shared,
    caller: Option<&User>,
    namespace: &str,
    pod: &str,
    kind: &Kind,
) -> Result<(), Status> {
    shared.require_pod(caller, namespace, pod, kind)?;
    let options =
        WriteOptions { user: caller.map(User::admission_info), ..WriteOptions::default() };
    let admitted = crate::connect::admit(&shared.registry, namespace, pod, kind, &options);
    admitted.await.map_err(registry_status)
}

/// Forwards the client's input to the agent. The end of the request stream closes stdin.
async fn pump<R: Request>(mut requests: Streaming<R>, input: mpsc::Sender<v1::Input>) {
    loop {
        let next = match requests.message().await {
            Ok(Some(request)) => match request.part() {
                Some(CallerMessage::Input(input)) => input,
                _ => continue,
            },
            Ok(None) => v1::Input { data: Some(Data::End(true)) },
            // The client disconnected. Dropping the sender notifies the agent.
            Err(_) => return,
        };
        let end = next.data == Some(Data::End(true));
        if input.send(next).await.is_err() {
            return;
        }
        if end {
            // Keep the sender until the agent has finished: the agent treats a dropped sender as a
            // client disconnect.
            input.closed().await;
            return;
        }
    }
}

/// Validates the stream options and resolves the container name.
fn check(pod: &Pod, name: &str, kind: &mut Kind) -> Result<(), Status> {
    match kind {
        Kind::Logs(options) => options.container = choose(pod, name, &options.container)?,
        Kind::Exec(options) => {
            if options.command.is_empty() {
                return Err(bad_request("no command specified"));
            }
            options.container = default_or(pod, name, &options.container)?;
        }
        Kind::Attach(options) => {
            options.container = default_or(pod, name, &options.container)?;
        }
        Kind::PortForward(options) | Kind::PortCheck(options) => {
            if !(1..=65_535).contains(&options.port) {
                return Err(bad_request(format!("{} is not a valid port", options.port)));
            }
        }
        Kind::NodeRead(_)
        | Kind::ImageStore(_)
        | Kind::VolumeBackup(_)
        | Kind::Fault(_)
        | Kind::Restart(_)
        | Kind::LogArchive(_) => {
            return Err(not_a_pod_stream());
        }
    }
    Ok(())
}

pub(crate) fn not_a_pod_stream() -> Status {
    bad_request("a node's endpoints cannot be read through a pod")
}

fn running(pod: &Pod, name: &str) -> Result<(), Status> {
    match pod.status.as_ref().and_then(|status| status.phase.as_deref()) {
        Some(phase @ ("Succeeded" | "Failed")) => Err(bad_request(format!(
            "cannot exec into a container in a completed pod; pod {name:?} is {phase}"
        ))),
        _ => Ok(()),
    }
}

/// The annotation that names the default container of a multi-container pod.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// The requested container. If none is requested, the annotated default or else the first
/// container.
fn default_or(pod: &Pod, name: &str, wanted: &str) -> Result<String, Status> {
    if !wanted.is_empty() {
        return choose(pod, name, wanted);
    }
    let annotated = pod.metadata.annotations.as_ref().and_then(|a| a.get(DEFAULT_CONTAINER));
    let first = || pod.spec.as_ref().and_then(|s| s.containers.first()).map(|c| c.name.clone());
    annotated
        .cloned()
        .or_else(first)
        .ok_or_else(|| bad_request(format!("pod {name:?} has no containers")))
}

/// The requested container. If none is requested, the pod must have exactly one.
fn choose(pod: &Pod, name: &str, wanted: &str) -> Result<String, Status> {
    let Some(spec) = &pod.spec else {
        return Err(bad_request(format!("pod {name:?} has no spec")));
    };
    let main: Vec<&str> = spec.containers.iter().map(|c| c.name.as_str()).collect();
    let init = spec.init_containers.iter().flatten().map(|c| c.name.as_str());
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(|c| c.name.as_str());
    let all: Vec<&str> = main.iter().copied().chain(init).chain(ephemeral).collect();
    if wanted.is_empty() {
        return match main.as_slice() {
            [only] => Ok((*only).to_owned()),
            _ => Err(bad_request(format!(
                "pod {name:?} has several containers, choose one of: {}",
                all.join(", ")
            ))),
        };
    }
    if all.contains(&wanted) {
        return Ok(wanted.to_owned());
    }
    let text =
        format!("pod {name:?} has no container {wanted:?}; its containers are: {}", all.join(", "));
    Err(status(Code::NotFound, "NotFound", text))
}

fn unscheduled(pod: &Pod, name: &str) -> Status {
    let why = quorate_objects::pod::condition(pod, "PodScheduled").and_then(|c| c.message.clone());
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    let text = format!("pod {name:?} is not scheduled to a node yet{why}");
    status(Code::FailedPrecondition, "NotScheduled", text)
}

fn lost(node: &str) -> Status {
    unavailable(format!("the connection to node {node:?} was lost"))
}

#[cfg(test)]
#[path = "streams_test.rs"]
mod tests;
