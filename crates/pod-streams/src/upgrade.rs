//! HTTP upgrade to WebSocket or SPDY, with subprotocol negotiation.

use std::sync::Arc;

use axum::extract::FromRequestParts as _;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio_util::codec::{BytesCodec, Framed};

use crate::error::UpgradeError;
use crate::forward::{self, PortDialer};
use crate::remote::{self, StdioOptions};
use crate::session::Session;
use crate::stream::PodStream;

/// Prefix of the WebSocket subprotocol that carries a token, in unpadded base64url.
pub const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";
/// Subprotocols of exec and attach, newest first.
const REMOTE_COMMAND_PROTOCOLS: &[&str] = &["v5.channel.k8s.io", "v4.channel.k8s.io"];
const SPDY_TUNNEL_PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
const WEBSOCKET_FORWARD_PROTOCOL: &str = "v4.channel.k8s.io";
const SPDY_FORWARD_PROTOCOL: &str = "portforward.k8s.io";
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");
/// Size limit of a WebSocket message.
const MAX_MESSAGE: usize = 1 << 20;
const SPDY: &str = "SPDY/3.1";

/// A client's request for an upgrade, with the negotiated subprotocol.
pub enum Upgrade {
    /// The default of kubectl since 1.31.
    WebSocket(WebSocketUpgrade, &'static str),
    /// Used by older clients.
    Spdy(OnUpgrade, &'static str),
}

impl Upgrade {
    /// Negotiates for exec or attach.
    ///
    /// # Errors
    /// When the client asks for no upgrade, or offers no supported subprotocol.
    pub async fn for_command(parts: &mut Parts) -> Result<Self, UpgradeError> {
        Self::of(parts, REMOTE_COMMAND_PROTOCOLS, &REMOTE_COMMAND_PROTOCOLS[1..]).await
    }

    /// Negotiates for port-forward.
    ///
    /// # Errors
    /// As [`Self::for_command`].
    pub async fn for_ports(parts: &mut Parts) -> Result<Self, UpgradeError> {
        let websocket = [SPDY_TUNNEL_PROTOCOL, WEBSOCKET_FORWARD_PROTOCOL];
        Self::of(parts, &websocket, &[SPDY_FORWARD_PROTOCOL]).await
    }

    /// Accepts the upgrade, and serves a process until it ends or `stop` resolves.
    pub fn serve_command(
        self,
        pod: PodStream,
        wanted: StdioOptions,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> Response {
        match self {
            Self::WebSocket(upgrade, _) => upgrade
                .on_upgrade(move |socket| until(stop, remote::over_websocket(socket, pod, wanted))),
            Self::Spdy(upgrade, protocol) => spdy(upgrade, protocol, move |session| {
                until(stop, remote::over_spdy(session, pod, wanted))
            }),
        }
    }

    /// Accepts the upgrade, and forwards ports until the client leaves or `stop` resolves.
    ///
    /// # Errors
    /// That of `ports`, if the subprotocol takes its ports from the query.
    pub fn serve_ports(
        self,
        dialer: Arc<PortDialer>,
        ports: Result<Vec<u16>, UpgradeError>,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Response, UpgradeError> {
        Ok(match self {
            Self::WebSocket(upgrade, SPDY_TUNNEL_PROTOCOL) => {
                upgrade.on_upgrade(|socket| until(stop, forward::over_spdy(tunnel(socket), dialer)))
            }
            Self::WebSocket(upgrade, _) => {
                let ports = ports?;
                upgrade.on_upgrade(|socket| {
                    until(stop, forward::over_websocket(socket, dialer, ports))
                })
            }
            Self::Spdy(upgrade, protocol) => {
                spdy(upgrade, protocol, |session| until(stop, forward::over_spdy(session, dialer)))
            }
        })
    }

    /// `websocket` and `spdy` are the supported subprotocols, the preferred one first.
    async fn of(
        parts: &mut Parts,
        websocket: &[&'static str],
        spdy: &[&'static str],
    ) -> Result<Self, UpgradeError> {
        let wanted = header(&parts.headers, &UPGRADE).to_ascii_lowercase();
        let refuse = |offered: &[&str], wanted: &str| {
            let text = format!(
                "unable to upgrade: none of the protocols {wanted:?} is supported; supported \
                 protocols: {}",
                offered.join(", ")
            );
            UpgradeError::UnsupportedProtocol(text)
        };
        if wanted == "websocket" {
            let upgrade = WebSocketUpgrade::from_request_parts(parts, &()).await;
            let mut upgrade =
                upgrade.map_err(|rejection| UpgradeError::BadRequest(rejection.body_text()))?;
            let asked: Vec<String> = upgrade
                .requested_protocols()
                .filter_map(|value| Some(value.to_str().ok()?.trim().to_owned()))
                // A token is not a protocol, and must not be quoted in the error.
                .filter(|protocol| !protocol.starts_with(TOKEN_PROTOCOL_PREFIX))
                .collect();
            let chosen = websocket.iter().find(|ours| asked.iter().any(|one| one == **ours));
            let chosen = chosen.ok_or_else(|| refuse(websocket, &asked.join(", ")))?;
            upgrade.set_selected_protocol(HeaderValue::from_static(chosen));
            let upgrade = upgrade.max_message_size(MAX_MESSAGE).max_frame_size(MAX_MESSAGE);
            return Ok(Self::WebSocket(upgrade, chosen));
        }
        if wanted != "spdy/3.1" || spdy.is_empty() {
            return Err(UpgradeError::BadRequest(
                "Upgrade request required: websocket or SPDY/3.1".into(),
            ));
        }
        let asked: Vec<&str> = parts
            .headers
            .get_all(&STREAM_PROTOCOL)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|line| line.split(',').map(str::trim))
            .collect();
        let chosen = spdy.iter().find(|ours| asked.contains(ours));
        let chosen = *chosen.ok_or_else(|| refuse(spdy, &asked.join(", ")))?;
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        let upgrade = upgrade.ok_or_else(|| {
            UpgradeError::BadRequest("this connection cannot be upgraded: use HTTP/1.1".into())
        })?;
        Ok(Self::Spdy(upgrade, chosen))
    }
}

fn header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

async fn until(stop: impl Future<Output = ()>, serve: impl Future<Output = ()>) {
    tokio::select! {
        () = stop => {}
        () = serve => {}
    }
}

/// The response that switches to `protocol`. `serve` then runs on the connection.
pub fn switch_protocols<F: Future<Output = ()> + Send>(
    upgrade: OnUpgrade,
    protocol: &'static str,
    serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Response {
    // Task "upgraded connection": ends with its connection.
    tokio::spawn(async move {
        match upgrade.await {
            Ok(upgraded) => serve(TokioIo::new(upgraded)).await,
            Err(error) => tracing::debug!(%error, "failed to upgrade connection"),
        }
    });
    (StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "Upgrade"), (UPGRADE, protocol)])
        .into_response()
}

fn spdy<F: Future<Output = ()> + Send>(
    upgrade: OnUpgrade,
    protocol: &'static str,
    serve: impl FnOnce(Session) -> F + Send + 'static,
) -> Response {
    let mut response = switch_protocols(upgrade, SPDY, |connection| {
        let (output, input) = Framed::new(connection, BytesCodec::new()).split();
        serve(Session::start(input.map(|item| item.map(BytesMut::freeze)), output))
    });
    response.headers_mut().insert(STREAM_PROTOCOL, HeaderValue::from_static(protocol));
    response
}

/// SPDY inside a WebSocket: messages are pieces of one stream of bytes.
fn tunnel(socket: WebSocket) -> Session {
    let (output, input) = socket.split();
    let input = input.filter_map(|message| async {
        match message {
            Ok(Message::Binary(bytes)) => Some(Ok(bytes)),
            Ok(Message::Text(text)) => Some(Ok(Bytes::from(text))),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }
    });
    let output = output.with(|bytes: Bytes| async { Ok::<_, axum::Error>(Message::Binary(bytes)) });
    Session::start(Box::pin(input), Box::pin(output))
}
