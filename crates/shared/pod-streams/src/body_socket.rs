//! Sends a response body, a watch or a log, over a WebSocket.

use std::time::Duration;

use axum::body::Body;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::request::Parts;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::SplitSink;
use futures::{SinkExt as _, StreamExt as _};
use tokio::time::timeout;

use crate::error::UpgradeError;
use crate::upgrade::choose;
use crate::websocket::{self, CLOSE_TIMEOUT, Framing, NO_PROTOCOL, is_websocket};

const LOG_PROTOCOLS: &[&str] = &["binary.k8s.io", "base64.binary.k8s.io", NO_PROTOCOL];
/// How long the client may take to read one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Several times the largest object.
const MAX_EVENT_BYTES: usize = 32 << 20;
/// Clients send nothing but control messages, and a master holds thousands of watches.
const READ_BUFFER_BYTES: usize = 1024;

/// A client's request to receive a response body over a WebSocket.
pub struct BodySocket {
    upgrade: WebSocketUpgrade,
    content: Content,
}

#[derive(Clone, Copy)]
enum Content {
    /// Each line is one text message.
    Events,
    /// Messages are pieces of one stream of bytes.
    Log(Framing),
}

impl BodySocket {
    /// `None` if the client asks for no WebSocket. As in Kubernetes, any subprotocol is accepted
    /// and changes nothing: a browser must offer one beside its token.
    ///
    /// # Errors
    /// When the handshake is malformed.
    pub async fn for_watch(parts: &mut Parts) -> Result<Option<Self>, UpgradeError> {
        if !is_websocket(&parts.headers) {
            return Ok(None);
        }
        let first = websocket::offered(&parts.headers).first().map(|it| (*it).to_owned());
        let upgrade = websocket::accept(parts, &first.unwrap_or_default()).await?;
        Ok(Some(Self { upgrade, content: Content::Events }))
    }

    /// `None` if the client asks for no WebSocket.
    ///
    /// # Errors
    /// When the handshake is malformed, or offers no supported subprotocol.
    pub async fn for_log(parts: &mut Parts) -> Result<Option<Self>, UpgradeError> {
        if !is_websocket(&parts.headers) {
            return Ok(None);
        }
        let protocol = choose(LOG_PROTOCOLS, &websocket::offered(&parts.headers))?;
        let upgrade = websocket::accept(parts, protocol).await?;
        Ok(Some(Self { upgrade, content: Content::Log(Framing::of(protocol)) }))
    }

    /// Accepts the upgrade, and sends `body` until it ends, the client leaves or `stop` resolves.
    pub fn serve(self, body: Body, stop: impl Future<Output = ()> + Send + 'static) -> Response {
        let Self { upgrade, content } = self;
        let upgrade = upgrade.read_buffer_size(READ_BUFFER_BYTES);
        upgrade.on_upgrade(move |socket| run(socket, body, content, stop))
    }
}

async fn run(socket: WebSocket, body: Body, content: Content, stop: impl Future<Output = ()>) {
    let (mut sink, mut source) = socket.split();
    // Reading also answers the client's pings and its close.
    let mut gone = Box::pin(async move { while let Some(Ok(_)) = source.next().await {} });
    let code = tokio::select! {
        sent = send_body(&mut sink, body, content) => sent.err().unwrap_or(close_code::NORMAL),
        () = stop => close_code::AWAY,
        () = &mut gone => return,
    };
    let close = async {
        let frame = CloseFrame { code, reason: "".into() };
        if sink.send(Message::Close(Some(frame))).await.is_ok() {
            gone.await;
        }
    };
    // Best effort: the client may have stopped reading.
    let _ = timeout(CLOSE_TIMEOUT, close).await;
}

/// Fails with the code to close the socket with.
async fn send_body(
    sink: &mut SplitSink<WebSocket, Message>,
    body: Body,
    content: Content,
) -> Result<(), u16> {
    if let Content::Log(framing) = content {
        // Tells the client that the log is open, as Kubernetes does.
        send(sink, log_message(framing, Bytes::new())).await?;
    }
    let (mut chunks, mut line) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| close_code::ERROR)?;
        let messages = match content {
            Content::Log(framing) => vec![log_message(framing, chunk)],
            Content::Events => events(&mut line, &chunk)?,
        };
        for message in messages {
            send(sink, message).await?;
        }
    }
    Ok(())
}

async fn send(sink: &mut SplitSink<WebSocket, Message>, message: Message) -> Result<(), u16> {
    match timeout(SEND_TIMEOUT, sink.send(message)).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(close_code::ERROR),
    }
}

fn log_message(framing: Framing, data: Bytes) -> Message {
    match framing {
        Framing::Binary => Message::Binary(data),
        Framing::Base64 => Message::Text(STANDARD.encode(data).into()),
    }
}

/// The events that `chunk` completes. `line` keeps the start of the next one.
fn events(line: &mut Vec<u8>, chunk: &[u8]) -> Result<Vec<Message>, u16> {
    let mut events = Vec::new();
    for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
        line.extend_from_slice(piece);
        if line.len() > MAX_EVENT_BYTES {
            return Err(close_code::ERROR);
        }
        if piece.ends_with(b"\n") {
            let text = String::from_utf8(std::mem::take(line)).map_err(|_| close_code::ERROR)?;
            events.push(Message::Text(text.into()));
        }
    }
    Ok(events)
}

#[cfg(test)]
#[path = "body_socket_test.rs"]
mod tests;
