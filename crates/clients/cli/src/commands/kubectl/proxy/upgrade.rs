//! Forwarding of protocol upgrades (WebSocket and SPDY) for `quorate proxy`. The client's HTTP/2
//! connections cannot carry them, so each gets an HTTP/1.1 connection of its own.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HOST, HeaderValue, ORIGIN, TRANSFER_ENCODING};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use quorate_client::{Body, Client};
use quorate_net_util::http1::{self, SendRequest};
use quorate_pki::LiveTls;
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout of a TCP connection attempt, after which the next master is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

type Sender = SendRequest<Empty<Bytes>>;

/// Opens upgraded connections to the masters.
pub(super) struct Upgrader {
    /// Has the masters' URLs, in the order in which they are tried, and the user's token.
    pub client: Client,
    pub tls: Option<LiveTls>,
    /// Timeout for a master's response to the handshake.
    pub timeout: Duration,
}

impl Upgrader {
    /// Sends a request that has passed the origin check to the first master that accepts a
    /// connection. It is sent only once, because it may start a process. If the master switches
    /// protocols, bytes are copied both ways until the connection ends; `guard` lives as long.
    pub async fn forward(
        &self,
        mut request: Request<Incoming>,
        guard: impl Send + 'static,
    ) -> io::Result<Response<Body>> {
        let downstream = hyper::upgrade::on(&mut request);
        let (mut sender, host) = self.connect_any().await?;
        let mut request = request.map(|_| Empty::new());
        let headers = request.headers_mut();
        // A master without TLS would take the proxy's origin for a foreign one.
        for name in [ORIGIN, CONTENT_LENGTH, TRANSFER_ENCODING] {
            headers.remove(name);
        }
        headers.insert(HOST, host);
        if let Some(token) = self.client.authorization() {
            headers.entry(AUTHORIZATION).or_insert(token);
        }
        let response = timeout(self.timeout, sender.send_request(request)).await?;
        let mut response = response.map_err(io::Error::other)?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let upstream = hyper::upgrade::on(&mut response);
            // Task "upgraded connection": ends with either side, which the other sees as a close.
            tokio::spawn(async move {
                let _guard = guard;
                if let Ok((client, master)) = tokio::try_join!(downstream, upstream) {
                    let (mut client, mut master) = (TokioIo::new(client), TokioIo::new(master));
                    let _ = copy_bidirectional(&mut client, &mut master).await;
                }
            });
        }
        Ok(response.map(Body::new))
    }

    async fn connect_any(&self) -> io::Result<(Sender, HeaderValue)> {
        let mut problems = Vec::new();
        for url in self.client.endpoints() {
            match self.connect(&url).await {
                Ok(connected) => return Ok(connected),
                Err(error) => problems.push(format!("{url}: {error}")),
            }
        }
        Err(io::Error::other(format!("failed to connect to any master: {}", problems.join("; "))))
    }

    /// A connection to one master, and the `Host` header for it.
    async fn connect(&self, url: &str) -> io::Result<(Sender, HeaderValue)> {
        let uri: Uri = url.parse().map_err(io::Error::other)?;
        let authority = uri.authority().ok_or_else(|| io::Error::other("the URL has no host"))?;
        let host = authority.host().trim_matches(['[', ']']);
        let tls = self.tls.as_ref().filter(|_| uri.scheme_str() == Some("https"));
        let port = authority.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await??;
        stream.set_nodelay(true)?;
        let sender = match tls {
            Some(tls) => {
                // Files that are being replaced leave the current certificates in use.
                let _ = tls.reload();
                http1::connect(tls.current().connect_http1(host, stream).await?).await
            }
            None => http1::connect(stream).await,
        };
        let sender = sender.map_err(io::Error::other)?;
        Ok((sender, HeaderValue::from_str(authority.as_str()).map_err(io::Error::other)?))
    }
}
