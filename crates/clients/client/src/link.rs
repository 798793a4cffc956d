//! Resumable pod streams, whose links ([`quorate_pod_streams::resumable`]) are gRPC calls.

use std::time::Duration;

use futures::StreamExt as _;
use quorate_pod_streams::resumable::{RESUME_TIMEOUT, whole_frames};
use quorate_pod_streams::{DialError, LinkDialer, PodStream};
use quorate_proto::failover::{IDEMPOTENCY_KEY, RETRY};
use quorate_proto::v1;
use quorate_proto::v1::link_start::Options;
use tokio::io::{AsyncWriteExt as _, DuplexStream, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::node::{INPUT_QUEUE_LEN, nodes};
use crate::transport::attempt::AttemptChannel;
use crate::transport::call::{RetryPolicy, jittered, new_key};
use crate::transport::probe::Verdict;
use crate::{Client, ClientError};

/// How long a link may be idle before its master is probed. The stream must have moved before a
/// master that is cut off from this client misses a keepalive, and aborts it.
const IDLE_PROBE_AFTER: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const PIPE_BYTES: usize = 64 << 10;

type OutputItem = Result<v1::output::Data, ClientError>;
pub(crate) type OutputReceiver = mpsc::Receiver<OutputItem>;

/// Opens a resumable stream.
pub(crate) async fn open(
    client: &Client,
    what: String,
    namespace: &str,
    pod: &str,
    options: Options,
) -> Result<(mpsc::Sender<v1::Input>, OutputReceiver), ClientError> {
    let mut client = client.clone();
    if !matches!(options, Options::Logs(_)) {
        // Admission webhooks may take longer than a read.
        client.options.attempt_timeout = client.options.timeout;
    }
    let (namespace, pod) = (namespace.to_owned(), pod.to_owned());
    let mut dialer = Dialer {
        client,
        what,
        start: v1::LinkStart { namespace, pod, options: Some(options) },
        key: new_key(),
        first: None,
        master: None,
        activity: watch::Sender::new(()),
        alive: watch::Sender::new(()),
    };
    dialer.first = Some(Box::pin(dialer.open_link()).await?);
    // The user has seen the first link's warnings.
    dialer.client.options.on_warning = |_| {};
    let ((input, inputs), (outputs, output)) = (mpsc::channel(INPUT_QUEUE_LEN), mpsc::channel(1));
    // Task "pod stream": ends with the stream, or when the caller has dropped both directions.
    tokio::spawn(forward(PodStream::resumable(dialer), inputs, outputs));
    Ok((input, output))
}

/// Lets each direction outlive the other: a dropped input only closes stdin.
async fn forward(
    stream: PodStream,
    mut inputs: mpsc::Receiver<v1::Input>,
    outputs: mpsc::Sender<OutputItem>,
) {
    let PodStream { input, mut output } = stream;
    let send = async {
        while let Some(message) = inputs.recv().await {
            let mut sent = std::pin::pin!(input.send(message));
            // A process that does not read must not keep a stream that the caller has dropped.
            while tokio::time::timeout(RETRY_DELAY, &mut sent).await.is_err() {
                if inputs.is_closed() && outputs.is_closed() {
                    return;
                }
            }
        }
        tokio::select! {
            biased;
            () = outputs.closed() => {}
            _ = input.send(v1::Input { data: Some(v1::input::Data::End(true)) }) => {}
        }
        outputs.closed().await;
    };
    let receive = async {
        while let Some(item) = output.next().await {
            let _ = outputs.send(item.map_err(failure)).await;
        }
    };
    tokio::select! {
        biased;
        () = send => {}
        () = receive => {}
    }
}

/// Gives a failure the reason that a master gives it in a plain call.
fn failure(status: Status) -> ClientError {
    match status.code() {
        Code::Internal => ClientError::new(Code::Internal, "StreamFailed", status.message()),
        _ => status.into(),
    }
}

struct Dialer {
    client: Client,
    what: String,
    start: v1::LinkStart,
    key: Option<AsciiMetadataValue>,
    /// The link that [`open`] has made.
    first: Option<DuplexStream>,
    /// The pool's index of the latest link's master.
    master: Option<usize>,
    /// Changes when a link receives data.
    activity: watch::Sender<()>,
    /// Keeps the request side of every link open, because its end makes the master abort the stream.
    alive: watch::Sender<()>,
}

impl Dialer {
    /// Safe to repeat, because the agent runs nothing until a link is confirmed.
    async fn open_link(&mut self) -> Result<DuplexStream, ClientError> {
        let this = &*self;
        let attempt = |channel: AttemptChannel, _: Request<()>| this.attempt(channel);
        let (master, link) = this.client.call(&this.what, RetryPolicy::Safe, (), attempt).await?;
        self.master = Some(master);
        Ok(link)
    }

    async fn attempt(
        &self,
        channel: AttemptChannel,
    ) -> Result<Response<(usize, DuplexStream)>, Status> {
        let (master, is_retry) = (channel.master, self.master.is_some());
        let (link, far) = tokio::io::duplex(PIPE_BYTES);
        let (reader, writer) = tokio::io::split(far);
        let url = self.client.pool.get(master).url.clone();
        let first = v1::LinkRequest { start: Some(self.start.clone()), url, ..Default::default() };
        let frames =
            whole_frames(reader).map(|data| v1::LinkRequest { data, ..Default::default() });
        let until_over = futures::stream::unfold(self.alive.subscribe(), |mut alive| async move {
            let _ = alive.changed().await;
            None::<(v1::LinkRequest, watch::Receiver<()>)>
        });
        let mut request =
            Request::new(futures::stream::iter([first]).chain(frames).chain(until_over));
        if let Some(key) = &self.key {
            request.metadata_mut().insert(IDEMPOTENCY_KEY, key.clone());
        }
        if is_retry {
            request.metadata_mut().insert(RETRY, AsciiMetadataValue::from_static("true"));
        }
        let mut nodes = nodes(channel);
        let opened = match self.start.options {
            Some(Options::Logs(_)) | None => nodes.logs_link(request).await,
            Some(Options::Exec(_)) => nodes.exec_link(request).await,
            Some(Options::Attach(_)) => nodes.attach_link(request).await,
            Some(Options::PortForward(_)) => nodes.port_forward_link(request).await,
        };
        let response = if is_retry { opened.map_err(try_elsewhere)? } else { opened? };
        Ok(response.map(|responses| {
            // Task "link receiver": ends with the call, which the agent ends when it has a newer link.
            tokio::spawn(receive(responses, writer, self.activity.clone()));
            (master, link)
        }))
    }
}

/// Makes a refusal retryable if another master may still resume the stream.
fn try_elsewhere(status: Status) -> Status {
    if ClientError::from(status.clone()).reason == "NodeNotConnected" {
        Status::unavailable(status.message())
    } else {
        status
    }
}

async fn receive(
    mut responses: Streaming<v1::LinkResponse>,
    mut writer: WriteHalf<DuplexStream>,
    activity: watch::Sender<()>,
) {
    while let Ok(Some(response)) = responses.message().await {
        // It fails once the stream has left this link, whose call must still stay open.
        if writer.write_all(&response.data).await.is_ok() {
            activity.send_replace(());
        }
    }
    let _ = writer.shutdown().await;
}

impl LinkDialer for Dialer {
    type Link = DuplexStream;

    async fn dial(&mut self) -> Result<DuplexStream, DialError> {
        if let Some(link) = self.first.take() {
            return Ok(link);
        }
        let pool = &self.client.pool;
        if let Some(lost) = self.master.filter(|lost| *lost == pool.preferred() % pool.len()) {
            pool.prefer(lost + 1);
        }
        let deadline = Instant::now() + RESUME_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            self.client.options.timeout = left.max(crate::ATTEMPT_TIMEOUT);
            match Box::pin(self.open_link()).await {
                Ok(link) => return Ok(link),
                Err(error) if !error.retryable() => return Err(DialError::Refused(error.message)),
                Err(error) if Instant::now() >= deadline => return Err(gave_up(&error)),
                Err(_) => sleep(jittered(RETRY_DELAY)).await,
            }
        }
    }

    async fn superseded(&mut self) {
        let (pool, master) = (&self.client.pool, self.master.unwrap_or_default());
        let mut activity = self.activity.subscribe();
        loop {
            let data = activity.changed();
            if pool.wait_or_probe(master, IDLE_PROBE_AFTER, Verdict::Stalled, data).await.is_none()
            {
                return;
            }
        }
    }
}

fn gave_up(error: &ClientError) -> DialError {
    let seconds = RESUME_TIMEOUT.as_secs();
    let mut lines = vec![format!("no master could resume it within {seconds} s:")];
    lines.extend(error.tried.iter().map(|it| format!("  {}: {}", it.endpoint, it.problem)));
    lines.push("Check the masters and the pod's node with `quorate status`.".into());
    DialError::Refused(lines.join("\n"))
}
