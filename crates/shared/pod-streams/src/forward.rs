//! Port forwarding: relays TCP connections to a pod's ports over SPDY streams or WebSocket
//! channels.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::ws::{Message, WebSocket};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{SinkExt as _, StreamExt as _};
use quorate_proto::v1::input::Data as Input;
use quorate_proto::v1::output::Data as Output;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;

use super::PING_INTERVAL;
use super::remote::{channel_message, send_stdin, to_pod};
use super::session::{Session, SpdyStream};
use crate::error::UpgradeError;
use crate::stream::PodStream;
use crate::websocket::Framing;

/// Messages buffered for a WebSocket before the sender blocks.
const MESSAGE_BUFFER: usize = 32;
/// Ports of one WebSocket: their channels are numbered in a byte.
const MAX_PORTS: usize = 64;

/// Connects to a port of the pod whose ports are forwarded.
pub type PortDialer = dyn Fn(u16) -> BoxFuture<'static, Result<PodStream, Status>> + Send + Sync;

/// Parses the values of the query parameter `ports`.
///
/// # Errors
/// When one is not a port, or there are none or too many.
pub fn parse_ports<'a>(values: impl Iterator<Item = &'a str>) -> Result<Vec<u16>, UpgradeError> {
    let parse = |text: &str| match text.trim().parse::<u16>() {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(UpgradeError::BadRequest(format!("ports: {text:?} is not a valid port"))),
    };
    let ports: Vec<u16> =
        values.flat_map(|value| value.split(',')).map(parse).collect::<Result<_, _>>()?;
    if ports.is_empty() || ports.len() > MAX_PORTS {
        let text = format!("ports: between 1 and {MAX_PORTS} must be given");
        return Err(UpgradeError::BadRequest(text));
    }
    Ok(ports)
}

/// Each connection is a pair of streams with one request id: the error's and the data's.
pub(super) async fn over_spdy(mut session: Session, target: Arc<PortDialer>) {
    let mut halves: HashMap<String, SpdyStream> = HashMap::new();
    // Ends all connections when the session ends.
    let mut connections = JoinSet::new();
    loop {
        let stream = tokio::select! {
            stream = session.accept() => stream,
            Some(_) = connections.join_next() => continue,
        };
        let Some(stream) = stream else { return };
        let id = stream.header("requestid").to_owned();
        let Some(other) = halves.remove(&id) else {
            halves.insert(id, stream);
            continue;
        };
        let is_error = |stream: &SpdyStream| stream.header("streamtype") == "error";
        let (error, data) = if is_error(&other) { (other, stream) } else { (stream, other) };
        if !is_error(&error) || is_error(&data) {
            error.writer.reset().await;
            data.writer.reset().await;
            continue;
        }
        // Task "forwarded port": ends with its connection or the session.
        connections.spawn(connect(Arc::clone(&target), error, data));
    }
}

async fn connect(target: Arc<PortDialer>, error: SpdyStream, data: SpdyStream) {
    let over = data.over.clone();
    let result = match data.header("port").parse() {
        // Of a connection that the client has reset nobody reads the rest.
        Ok(port) => over.run_until_cancelled(pass(&*target, port, data)).await.unwrap_or(Ok(())),
        Err(_) => {
            let text = format!("{:?} is not a valid port", data.header("port"));
            data.writer.reset().await;
            Err(text)
        }
    };
    if let Err(text) = result {
        error.writer.send(text.as_bytes()).await;
    }
    error.writer.finish().await;
}

async fn pass(target: &PortDialer, port: u16, stream: SpdyStream) -> Result<(), String> {
    let SpdyStream { mut data, writer, .. } = stream;
    let PodStream { input, mut output } = match target(port).await {
        Ok(pod) => pod,
        Err(status) => {
            writer.reset().await;
            return Err(status.message().to_owned());
        }
    };
    let send = async {
        while let Some(bytes) = data.recv().await {
            if send_stdin(&input, &bytes).await.is_err() {
                return;
            }
        }
        let _ = to_pod(&input, Input::End(true)).await;
        // Open until the other direction has ended, too.
        std::future::pending::<()>().await;
    };
    let receive = async {
        loop {
            match output.next().await {
                Some(Ok(Output::Stdout(bytes) | Output::Stderr(bytes))) => {
                    writer.send(&bytes).await;
                }
                Some(Ok(Output::Exit(_))) | None => return Ok(()),
                Some(Err(status)) => return Err(status.message().to_owned()),
            }
        }
    };
    let result = tokio::select! {
        () = send => Ok(()),
        result = receive => result,
    };
    writer.finish().await;
    result
}

/// Ports in the order of the query: port n has the channels 2n (data) and 2n+1 (error); the first
/// message on each says which port it is.
pub(super) async fn over_websocket(
    socket: WebSocket,
    framing: Framing,
    target: Arc<PortDialer>,
    ports: Vec<u16>,
) {
    let (mut sink, mut source) = socket.split();
    let (messages, mut queue) = mpsc::channel::<Bytes>(MESSAGE_BUFFER);
    let mut inputs = Vec::new();
    let mut connections = JoinSet::new();
    for (index, port) in ports.into_iter().enumerate() {
        let (sender, receiver) = mpsc::channel::<Bytes>(MESSAGE_BUFFER);
        inputs.push(sender);
        let channel = u8::try_from(2 * index).unwrap_or(u8::MAX - 1);
        for channel in [channel, channel + 1] {
            let _ = messages.try_send(channel_message(channel, &port.to_le_bytes()));
        }
        let (target, messages) = (Arc::clone(&target), messages.clone());
        // Task "forwarded port": ends with its connection or the socket.
        connections.spawn(async move {
            if let Err(text) = pass_channel(&*target, port, channel, receiver, &messages).await {
                let _ = messages.send(channel_message(channel + 1, text.as_bytes())).await;
            }
        });
    }
    drop(messages);
    let write = async {
        loop {
            let message = match tokio::time::timeout(PING_INTERVAL, queue.recv()).await {
                Ok(Some(bytes)) => framing.encode(bytes),
                // All connections have ended.
                Ok(None) => break,
                Err(_) => Message::Ping(Bytes::new()),
            };
            if sink.send(message).await.is_err() {
                return;
            }
        }
        let _ = sink.close().await;
    };
    let read = async {
        while let Some(Ok(one)) = source.next().await {
            let Some(bytes) = framing.decode(one) else { continue };
            let Some(channel) = bytes.first() else { continue };
            if channel % 2 == 0
                && let Some(input) = inputs.get(usize::from(channel / 2))
            {
                let _ = input.send(bytes.slice(1..)).await;
            }
        }
    };
    tokio::select! {
        () = write => {}
        () = read => {}
    }
}

async fn pass_channel(
    target: &PortDialer,
    port: u16,
    channel: u8,
    mut data: mpsc::Receiver<Bytes>,
    messages: &mpsc::Sender<Bytes>,
) -> Result<(), String> {
    let text = |status: Status| status.message().to_owned();
    let PodStream { input, mut output } = target(port).await.map_err(text)?;
    loop {
        tokio::select! {
            next = output.next() => match next {
                Some(Ok(Output::Stdout(bytes) | Output::Stderr(bytes))) => {
                    if messages.send(channel_message(channel, &bytes)).await.is_err() {
                        return Ok(());
                    }
                }
                Some(Ok(Output::Exit(_))) | None => return Ok(()),
                Some(Err(status)) => return Err(text(status)),
            },
            Some(bytes) = data.recv() => {
                if send_stdin(&input, &bytes).await.is_err() { return Ok(()); }
            }
        }
    }
}
