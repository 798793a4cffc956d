//! HTTP upgrade to WebSocket or SPDY, with subprotocol negotiation.

use std::sync::Arc;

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
use crate::websocket::{self, Framing, NO_PROTOCOL, is_websocket};

/// WebSocket subprotocols of exec and attach, newest first.
const COMMAND_PROTOCOLS: &[&str] = &[
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
    NO_PROTOCOL,
];
const SPDY_COMMAND_PROTOCOL: &str = "v4.channel.k8s.io";
const SPDY_TUNNEL_PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
/// WebSocket subprotocols of port-forward.
const FORWARD_PROTOCOLS: &[&str] =
    &[SPDY_TUNNEL_PROTOCOL, "v4.channel.k8s.io", "v4.base64.channel.k8s.io", NO_PROTOCOL];
const SPDY_FORWARD_PROTOCOL: &str = "portforward.k8s.io";
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");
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
        Self::of(parts, COMMAND_PROTOCOLS, &[SPDY_COMMAND_PROTOCOL]).await
    }

    /// Negotiates for port-forward.
    ///
    /// # Errors
    /// As [`Self::for_command`].
    pub async fn for_ports(parts: &mut Parts) -> Result<Self, UpgradeError> {
        Self::of(parts, FORWARD_PROTOCOLS, &[SPDY_FORWARD_PROTOCOL]).await
    }

    /// Accepts the upgrade, and serves a process until it ends or `stop` resolves.
    pub fn serve_command(
        self,
        pod: PodStream,
        wanted: StdioOptions,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> Response {
        match self {
            Self::WebSocket(upgrade, protocol) => upgrade.on_upgrade(move |socket| {
                until(stop, remote::over_websocket(socket, protocol, pod, wanted))
            }),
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
            Self::WebSocket(upgrade, protocol) => {
                let (ports, framing) = (ports?, Framing::of(protocol));
                upgrade.on_upgrade(move |socket| {
                    until(stop, forward::over_websocket(socket, framing, dialer, ports))
                })
            }
            Self::Spdy(upgrade, protocol) => {
                spdy(upgrade, protocol, |session| until(stop, forward::over_spdy(session, dialer)))
            }
        })
    }

    /// `sockets` and `spdy` are the supported subprotocols, the preferred one first.
    async fn of(
        parts: &mut Parts,
        sockets: &[&'static str],
        spdy: &[&'static str],
    ) -> Result<Self, UpgradeError> {
        if is_websocket(&parts.headers) {
            let chosen = choose(sockets, &websocket::offered(&parts.headers))?;
            return Ok(Self::WebSocket(websocket::accept(parts, chosen).await?, chosen));
        }
        let wanted = header(&parts.headers, &UPGRADE).to_ascii_lowercase();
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
        let chosen = choose(spdy, &asked)?;
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        let upgrade = upgrade.ok_or_else(|| {
            UpgradeError::BadRequest("this connection cannot be upgraded: use HTTP/1.1".into())
        })?;
        Ok(Self::Spdy(upgrade, chosen))
    }
}

/// The first of the `supported` subprotocols that the client has `asked` for.
pub(crate) fn choose(
    supported: &[&'static str],
    asked: &[&str],
) -> Result<&'static str, UpgradeError> {
    supported.iter().copied().find(|ours| asked.contains(ours)).ok_or_else(|| {
        let named: Vec<&str> = supported.iter().copied().filter(|it| *it != NO_PROTOCOL).collect();
        UpgradeError::UnsupportedProtocol(format!(
            "unable to upgrade: none of the protocols {:?} is supported; supported protocols: {}",
            asked.join(", "),
            named.join(", ")
        ))
    })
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
