//! Remote command protocol for exec and attach: stdin, stdout, stderr and terminal size over
//! WebSocket channels or SPDY streams.

use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use bytes::Bytes;
use futures::stream::SplitSink;
use futures::{SinkExt as _, StreamExt as _};
use quorate_proto::v1;
use quorate_proto::v1::input::Data as Input;
use quorate_proto::v1::output::Data as Output;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::PING_INTERVAL;
use super::session::{Session, SpdyStream, Writer};
use crate::stream::PodStream;
use crate::websocket::{CLOSE_TIMEOUT, Framing};

/// Channels of a WebSocket.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
/// Of version 5: the channel in the second byte is closed.
const CLOSE: u8 = 255;
/// Bytes that go to an agent in one message.
const MAX_INPUT: usize = 64 * 1024;
/// How long a client may take to open all its SPDY streams.
const STREAM_OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The standard streams that the client requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the query parameters of exec and attach")]
pub struct StdioOptions {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

/// A WebSocket's message: the channel's number, then the data.
pub(super) fn channel_message(channel: u8, data: &[u8]) -> Bytes {
    [&[channel][..], data].concat().into()
}

/// Where the output goes.
enum Client {
    /// With its subprotocol.
    WebSocket(SplitSink<WebSocket, Message>, &'static str),
    Spdy {
        stdout: Option<Writer>,
        stderr: Option<Writer>,
        status: Writer,
    },
}

/// The client has disconnected.
pub(super) struct Disconnected;

impl Client {
    async fn send(&mut self, channel: u8, data: &[u8]) -> Result<(), Disconnected> {
        match self {
            Self::WebSocket(socket, protocol) => {
                let message = Framing::of(protocol).encode(channel_message(channel, data));
                socket.send(message).await.map_err(|_| Disconnected)
            }
            Self::Spdy { stdout, stderr, status } => {
                let writer = match channel {
                    STDOUT => stdout.as_ref(),
                    STDERR => stderr.as_ref(),
                    _ => Some(&*status),
                };
                if let Some(writer) = writer {
                    writer.send(data).await;
                }
                Ok(())
            }
        }
    }

    /// Reports how the process has ended. Before version 4 only a failure is reported, as text.
    async fn report(&mut self, status: &Value) -> Result<(), Disconnected> {
        if !matches!(self, Self::WebSocket(_, protocol) if !protocol.starts_with('v')) {
            return self.send(STATUS, status.to_string().as_bytes()).await;
        }
        match status["message"].as_str() {
            Some(failure) => self.send(STATUS, failure.as_bytes()).await,
            None => Ok(()),
        }
    }

    /// Shows whether the client is still there.
    async fn ping(&mut self) -> Result<(), Disconnected> {
        match self {
            Self::WebSocket(socket, _) => {
                socket.send(Message::Ping(Bytes::new())).await.map_err(|_| Disconnected)
            }
            // Its session does that.
            Self::Spdy { .. } => Ok(()),
        }
    }

    async fn close(self) {
        match self {
            Self::WebSocket(mut socket, _) => {
                let _ = tokio::time::timeout(CLOSE_TIMEOUT, async {
                    // Clients take any other code, and none, for a failure.
                    let frame = CloseFrame { code: close_code::NORMAL, reason: "".into() };
                    let _ = socket.send(Message::Close(Some(frame))).await;
                    let _ = socket.close().await;
                })
                .await;
            }
            Self::Spdy { stdout, stderr, status } => {
                for writer in [stdout, stderr, Some(status)].into_iter().flatten() {
                    writer.finish().await;
                }
            }
        }
    }
}

/// Serves a process over a WebSocket.
pub(super) async fn over_websocket(
    socket: WebSocket,
    protocol: &'static str,
    pod: PodStream,
    wanted: StdioOptions,
) {
    let (sink, mut source) = socket.split();
    let input = pod.input.clone();
    // Task "exec input": ends with the client's side, or with the output below.
    let reader = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(Ok(message)) = source.next().await {
            let Some(data) = Framing::of(protocol).decode(message) else { continue };
            if from_channel(&data, &input).await.is_err() {
                return;
            }
        }
    }));
    let mut client = Client::WebSocket(sink, protocol);
    // Tells the client that the connection stands, as kubelets do.
    if wanted.stdout && client.send(STDOUT, &[]).await.is_err() {
        return;
    }
    serve(client, pod, wanted, reader).await;
}

/// Takes one message of a client.
async fn from_channel(
    message: &Bytes,
    input: &mpsc::Sender<v1::Input>,
) -> Result<(), Disconnected> {
    let Some((channel, data)) = message.split_first() else { return Ok(()) };
    match *channel {
        STDIN => send_stdin(input, &message.slice(1..)).await,
        RESIZE => match size(data) {
            Some(size) => to_pod(input, Input::Resize(size)).await,
            None => Ok(()),
        },
        CLOSE if data.first() == Some(&STDIN) => to_pod(input, Input::End(true)).await,
        _ => Ok(()),
    }
}

pub(super) async fn to_pod(
    input: &mpsc::Sender<v1::Input>,
    data: Input,
) -> Result<(), Disconnected> {
    input.send(v1::Input { data: Some(data) }).await.map_err(|_| Disconnected)
}

pub(super) async fn send_stdin(
    input: &mpsc::Sender<v1::Input>,
    data: &Bytes,
) -> Result<(), Disconnected> {
    for piece in data.chunks(MAX_INPUT) {
        to_pod(input, Input::Stdin(data.slice_ref(piece))).await?;
    }
    Ok(())
}

/// `{"Width": 80, "Height": 24}`
fn size(data: &[u8]) -> Option<v1::TerminalSize> {
    let value: Value = serde_json::from_slice(data).ok()?;
    let number = |name: &str| u32::try_from(value[name].as_u64()?).ok();
    Some(v1::TerminalSize { columns: number("Width")?, rows: number("Height")? })
}

/// Serves a process over a SPDY session.
pub(super) async fn over_spdy(mut session: Session, pod: PodStream, wanted: StdioOptions) {
    let Ok(Some(streams)) =
        tokio::time::timeout(STREAM_OPEN_TIMEOUT, open(&mut session, wanted)).await
    else {
        tracing::debug!("client did not open its SPDY streams");
        return;
    };
    let Streams { stdin, stdout, stderr, status, resize } = streams;
    let input = pod.input.clone();
    // Task "exec input": ends with the client's side, or with the output below.
    let reader = AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::join!(pump_stdin(stdin, &input), pump_sizes(resize, &input));
    }));
    let writer = |stream: Option<SpdyStream>| stream.map(|stream| stream.writer);
    let client = Client::Spdy {
        stdout: writer(stdout),
        stderr: writer(stderr),
        status: status.writer.clone(),
    };
    drop(status);
    let gone = async { while session.accept().await.is_some() {} };
    tokio::select! {
        () = serve(client, pod, wanted, reader) => {}
        () = gone => return,
    }
    session.finish().await;
}

struct Streams {
    stdin: Option<SpdyStream>,
    stdout: Option<SpdyStream>,
    stderr: Option<SpdyStream>,
    status: SpdyStream,
    resize: Option<SpdyStream>,
}

async fn open(session: &mut Session, wanted: StdioOptions) -> Option<Streams> {
    let (mut stdin, mut stdout, mut stderr, mut status, mut resize) =
        (None, None, None, None, None);
    while status.is_none()
        || (wanted.stdin && stdin.is_none())
        || (wanted.stdout && stdout.is_none())
        || (wanted.stderr && !wanted.tty && stderr.is_none())
        || (wanted.tty && resize.is_none())
    {
        let stream = session.accept().await?;
        match stream.header("streamtype") {
            "stdin" => stdin = Some(stream),
            "stdout" => stdout = Some(stream),
            "stderr" => stderr = Some(stream),
            "error" => status = Some(stream),
            "resize" => resize = Some(stream),
            _ => stream.writer.reset().await,
        }
    }
    Some(Streams { stdin, stdout, stderr, status: status?, resize })
}

async fn pump_stdin(stdin: Option<SpdyStream>, input: &mpsc::Sender<v1::Input>) {
    let Some(mut stdin) = stdin else { return };
    while let Some(data) = stdin.data.recv().await {
        if send_stdin(input, &data).await.is_err() {
            return;
        }
    }
    let _ = to_pod(input, Input::End(true)).await;
}

async fn pump_sizes(resize: Option<SpdyStream>, input: &mpsc::Sender<v1::Input>) {
    let Some(mut resize) = resize else { return };
    while let Some(data) = resize.data.recv().await {
        if let Some(size) = size(&data)
            && to_pod(input, Input::Resize(size)).await.is_err()
        {
            return;
        }
    }
}

/// Passes the output on until the process ends, the client goes, or the node is lost.
async fn serve(
    mut client: Client,
    pod: PodStream,
    wanted: StdioOptions,
    reader: AbortOnDropHandle<()>,
) {
    let PodStream { input, mut output } = pod;
    let mut status = succeeded();
    // A client that closes its side has gone, except that one without input has nothing to say.
    let mut reader = std::pin::pin!(reader);
    let mut listening = true;
    loop {
        let next = tokio::select! {
            next = output.next() => next,
            _ = &mut reader, if listening => {
                listening = false;
                if matches!(client, Client::WebSocket(..)) {
                    return;
                }
                continue;
            }
            () = tokio::time::sleep(PING_INTERVAL) => {
                if client.ping().await.is_err() {
                    return;
                }
                continue;
            }
        };
        let sent = match next {
            Some(Ok(Output::Stdout(data))) if wanted.stdout => client.send(STDOUT, &data).await,
            Some(Ok(Output::Stderr(data))) if wanted.stderr => client.send(STDERR, &data).await,
            Some(Ok(Output::Stdout(_) | Output::Stderr(_))) => Ok(()),
            Some(Ok(Output::Exit(exit))) => {
                status = exited(exit.code);
                Ok(())
            }
            Some(Err(error)) => {
                status = failed(error.message());
                break;
            }
            None => break,
        };
        if sent.is_err() {
            return;
        }
    }
    drop(input);
    if client.report(&status).await.is_ok() {
        client.close().await;
    }
}

fn succeeded() -> Value {
    json!({"metadata": {}, "status": "Success"})
}

fn exited(code: i32) -> Value {
    if code == 0 {
        return succeeded();
    }
    json!({
        "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
        "message": format!("command terminated with non-zero exit code: exit status {code}"),
        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
    })
}

fn failed(text: &str) -> Value {
    json!({
        "metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500,
        "message": format!("Internal error occurred: {text}"),
    })
}

#[cfg(test)]
#[path = "remote_test.rs"]
mod tests;
