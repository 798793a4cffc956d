//! What all WebSocket protocols share: the handshake, tokens in subprotocols, and the encoding of
//! channels.

use std::time::Duration;

use axum::extract::FromRequestParts as _;
use axum::extract::ws::{Message, WebSocketUpgrade};
use axum::http::header::{SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;

use crate::error::UpgradeError;

/// Prefix of the subprotocol that carries a token, in unpadded base64url.
const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";
/// Stands for the subprotocol of a client that offers none.
pub(crate) const NO_PROTOCOL: &str = "";
/// Size limit of a client's message.
const MAX_MESSAGE: usize = 1 << 20;
/// Timeout of the closing handshake.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the request asks for a WebSocket.
#[must_use]
pub fn is_websocket(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// The bearer token that the client offers as a subprotocol, if it offers exactly one.
#[must_use]
pub fn protocol_token(headers: &HeaderMap) -> Option<String> {
    let mut tokens = entries(headers).filter_map(|it| it.strip_prefix(TOKEN_PROTOCOL_PREFIX));
    let (Some(encoded), None) = (tokens.next(), tokens.next()) else { return None };
    String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

fn entries(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|it| it.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|entry| !entry.is_empty())
}

/// The client's subprotocols, or [`NO_PROTOCOL`]. A token is not one, and must never be sent back.
pub(crate) fn offered(headers: &HeaderMap) -> Vec<&str> {
    let offered: Vec<&str> =
        entries(headers).filter(|entry| !entry.starts_with(TOKEN_PROTOCOL_PREFIX)).collect();
    if offered.is_empty() { vec![NO_PROTOCOL] } else { offered }
}

/// Validates the handshake, and selects `protocol`.
pub(crate) async fn accept(
    parts: &mut Parts,
    protocol: &str,
) -> Result<WebSocketUpgrade, UpgradeError> {
    let upgrade = WebSocketUpgrade::from_request_parts(parts, &()).await;
    let mut upgrade = upgrade.map_err(|it| UpgradeError::BadRequest(it.body_text()))?;
    if protocol != NO_PROTOCOL {
        let protocol = HeaderValue::from_str(protocol);
        let protocol = protocol.map_err(|error| UpgradeError::BadRequest(error.to_string()))?;
        upgrade.set_selected_protocol(protocol);
    }
    Ok(upgrade.max_message_size(MAX_MESSAGE).max_frame_size(MAX_MESSAGE))
}

/// How a message carries a channel's number and data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// One byte, then the data.
    Binary,
    /// Text: the number counted from the digit `0`, then the data in base64.
    Base64,
}

impl Framing {
    pub fn of(protocol: &str) -> Self {
        if protocol.contains("base64") { Self::Base64 } else { Self::Binary }
    }

    /// Encodes a message in the binary form.
    pub fn encode(self, message: Bytes) -> Message {
        match (self, message.split_first()) {
            (Self::Base64, Some((channel, data))) => {
                let mut text = String::from(char::from(channel.wrapping_add(b'0')));
                STANDARD.encode_string(data, &mut text);
                Message::Text(text.into())
            }
            _ => Message::Binary(message),
        }
    }

    /// Decodes a message to the binary form. `None` for control messages and malformed ones.
    pub fn decode(self, message: Message) -> Option<Bytes> {
        let content: Bytes = match message {
            Message::Binary(data) => data,
            // The Python client sends text as text, whatever the subprotocol.
            Message::Text(text) => text.into(),
            _ => return None,
        };
        if self == Self::Binary {
            return Some(content);
        }
        let mut characters = std::str::from_utf8(&content).ok()?.chars();
        let mut decoded = vec![u8::try_from(characters.next()?).ok()?.wrapping_sub(b'0')];
        STANDARD.decode_vec(characters.as_str(), &mut decoded).ok()?;
        Some(decoded.into())
    }
}

#[cfg(test)]
#[path = "websocket_test.rs"]
mod tests;
