//! Outbound HTTPS client for webhooks and aggregated API servers. A Service's pods are reached
//! through their agents, so a master needs no route to the pod network.

mod route;
mod tls;
mod tunnel;

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use axum::http::Request;
use axum::http::header::{ACCEPT, CONTENT_TYPE, HOST};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use parking_lot::Mutex;
use quorate_dispatcher::{Shared, streams};
use quorate_host::Io;
use quorate_net_util::http1::{self, ConnectionGuard, SendRequest};
use quorate_proto::v1;
use quorate_registry::Registry;
use quorate_registry::remote::{Remote, Target};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_util::either::Either;

use self::route::Route;
pub(crate) use self::route::{Endpoint, ready_endpoints};
pub(crate) use self::tunnel::Tunnel;

/// Maximum number of endpoints that one call tries to connect to.
const MAX_ATTEMPTS: usize = 3;
/// Connect timeout when another endpoint can still be tried. The last attempt gets
/// [`CONNECT_TIMEOUT`].
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Large enough for a list page returned by a conversion webhook.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// How much of an error response's body is included in the error message.
const MAX_QUOTED_CHARS: usize = 200;
/// Maximum number of idle connections across all servers.
const MAX_IDLE: usize = 64;
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A verified TLS connection.
pub(crate) type Connection = TlsStream<Either<quorate_host::Stream, Tunnel>>;

/// The outbound HTTPS client. Clones share the idle connection pool.
#[derive(Clone)]
pub(crate) struct Outbound(Arc<Inner>);

struct Inner {
    registry: Registry,
    nodes: Shared,
    /// Oldest first.
    idle: Mutex<Vec<HttpConnection>>,
}

struct HttpConnection {
    target: Target,
    endpoint: Endpoint,
    sender: SendRequest<Full<Bytes>>,
    last_used: Instant,
    _guard: ConnectionGuard,
}

impl Outbound {
    /// Creates the client and registers it with the registry for webhook calls, until it is
    /// dropped.
    pub fn start(registry: &Registry, nodes: Shared) -> Self {
        let inner = Arc::new(Inner { registry: registry.clone(), nodes, idle: Mutex::default() });
        registry.set_remote(Arc::new(WeakOutbound(Arc::downgrade(&inner))));
        // Task "idle connection reaper": exits when the client is dropped. If it dies, up to
        // MAX_IDLE connections stay open.
        tokio::spawn(close_idle(Arc::downgrade(&inner)));
        Self(inner)
    }

    /// Connects to one of the target's endpoints. `identity` is the client certificate.
    pub async fn connect(
        &self,
        target: &Target,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Result<Connection, String> {
        let route = Route::resolve(self.0.registry.cache(), &target.destination)?;
        let (connection, _) = self.dial_any(&route, &tls::connector(target, identity)?).await?;
        Ok(connection)
    }

    async fn dial_any(
        &self,
        route: &Route,
        tls: &TlsConnector,
    ) -> Result<(Connection, Endpoint), String> {
        let name = ServerName::try_from(route.server_name.clone())
            .map_err(|error| format!("{:?}: {error}", route.server_name))?;
        let attempts = route.endpoints.len().min(MAX_ATTEMPTS);
        let mut errors = Vec::new();
        for endpoint in &route.endpoints[..attempts] {
            let is_last = errors.len() + 1 == attempts;
            let limit = if is_last { CONNECT_TIMEOUT } else { FAILOVER_TIMEOUT };
            match timeout(limit, Box::pin(self.dial(endpoint, tls, name.clone()))).await {
                Ok(Ok(connection)) => return Ok((connection, endpoint.clone())),
                Ok(Err(error)) => errors.push(format!("{endpoint}: {error}")),
                Err(_) => errors.push(format!("{endpoint}: timed out")),
            }
        }
        Err(format!("failed to connect to {}", errors.join(", and to ")))
    }

    async fn dial(
        &self,
        endpoint: &Endpoint,
        tls: &TlsConnector,
        server: ServerName<'static>,
    ) -> Result<Connection, String> {
        match endpoint {
            Endpoint::Host { host, port } => {
                let stream = quorate_host::Stream::connect(host, *port).await.map_err(text)?;
                tls.connect(server, Either::Left(stream)).await.map_err(handshake_error)
            }
            Endpoint::Pod { namespace, name, port } => {
                let options = v1::PortForwardOptions { port: u32::from(*port) };
                let kind = v1::stream_request::Kind::PortForward(options);
                let pod = streams::open(&self.0.nodes, namespace, name, kind).await;
                let (tunnel, mut failed) =
                    Tunnel::new(pod.map_err(|status| status.message().to_owned())?);
                let connection = tls.connect(server, Either::Right(tunnel)).await;
                connection
                    .map_err(|error| failed.try_recv().unwrap_or_else(|_| handshake_error(error)))
            }
        }
    }

    async fn open(&self, target: &Target, route: &Route) -> Result<HttpConnection, String> {
        let (stream, endpoint) = self.dial_any(route, &tls::connector(target, None)?).await?;
        let (sender, _guard) =
            Box::pin(http1::connect_until(stream, pending())).await.map_err(text)?;
        let target = target.clone();
        Ok(HttpConnection { target, endpoint, sender, last_used: Instant::now(), _guard })
    }

    /// Takes an idle connection to an endpoint that is still ready.
    fn take_idle(&self, target: &Target, route: &Route) -> Option<HttpConnection> {
        let mut idle = self.0.idle.lock();
        idle.retain(|connection| !connection.sender.is_closed());
        let index = idle.iter().rposition(|connection| {
            connection.target == *target && route.endpoints.contains(&connection.endpoint)
        })?;
        Some(idle.remove(index))
    }

    fn keep_idle(&self, mut connection: HttpConnection) {
        connection.last_used = Instant::now();
        let mut idle = self.0.idle.lock();
        if idle.len() >= MAX_IDLE {
            idle.remove(0);
        }
        idle.push(connection);
    }

    async fn post(&self, target: &Target, body: Bytes) -> Result<Vec<u8>, String> {
        let route = Route::resolve(self.0.registry.cache(), &target.destination)?;
        let mut idle = self.take_idle(target, &route);
        let (connection, response) = loop {
            let reused = idle.is_some();
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => self.open(target, &route).await?,
            };
            let request = Request::post(route.path.as_str())
                .header(HOST, route.authority.as_str())
                .header(CONTENT_TYPE, "application/json")
                .header(ACCEPT, "application/json")
                .body(Full::new(body.clone()))
                .map_err(text)?;
            let sent = match connection.sender.ready().await {
                Ok(()) => connection.sender.send_request(request).await,
                Err(error) => Err(error),
            };
            match sent {
                Ok(response) => break (connection, response),
                // The server may have closed the idle connection. Retry on a new one.
                Err(_) if reused => {}
                Err(error) => return Err(format!("{}: {error}", connection.endpoint)),
            }
        };
        let status = response.status();
        let body = read_limited(response.into_body()).await?;
        self.keep_idle(connection);
        if status.is_success() {
            return Ok(body);
        }
        let quoted: String =
            String::from_utf8_lossy(&body).chars().take(MAX_QUOTED_CHARS).collect();
        Err(format!("the server responded with {status}: {:?}", quoted.trim()))
    }
}

async fn read_limited(body: hyper::body::Incoming) -> Result<Vec<u8>, String> {
    match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
        Ok(collected) => Ok(collected.to_bytes().into()),
        Err(error) => {
            Err(format!("failed to read the response (limit {MAX_RESPONSE_BYTES} bytes): {error}"))
        }
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Starts TLS with a pod behind the `proxy` subresource. As in Kubernetes its certificate is not
/// checked: the tunnel ends in that pod, and no credential is sent.
pub(crate) async fn connect_unverified(tunnel: Tunnel) -> Result<TlsStream<Tunnel>, String> {
    // An address as the name means that no server name is sent.
    let name = ServerName::from(IpAddr::from(Ipv4Addr::UNSPECIFIED));
    let handshake = tls::unverified()?.connect(name, tunnel);
    match timeout(CONNECT_TIMEOUT, handshake).await {
        Ok(connection) => connection.map_err(|error| error.to_string()),
        Err(_) => Err("the TLS handshake timed out".to_owned()),
    }
}

/// Formats a handshake error, adding a hint on how to fix certificate errors.
fn handshake_error(error: std::io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(tokio_rustls::rustls::Error::InvalidCertificate(_)) => format!(
            "{error}; check that caBundle holds the CA of the server's certificate, and that the \
             certificate names the server"
        ),
        _ => text(error),
    }
}

async fn close_idle(client: Weak<Inner>) {
    loop {
        tokio::time::sleep(IDLE_TIMEOUT).await;
        let Some(client) = client.upgrade() else { return };
        client.idle.lock().retain(|connection| connection.last_used.elapsed() < IDLE_TIMEOUT);
    }
}

/// The registry's handle to the client. A strong reference would form a cycle that keeps the store
/// open.
struct WeakOutbound(Weak<Inner>);

impl WeakOutbound {
    fn upgrade(&self) -> Result<Outbound, &'static str> {
        self.0.upgrade().map(Outbound).ok_or("this master is shutting down")
    }
}

#[tonic::async_trait]
impl Remote for WeakOutbound {
    async fn connect_tls(&self, target: &Target) -> Result<Box<dyn Io>, String> {
        let client = self.upgrade()?;
        let connection = Box::pin(client.connect(target, None)).await?;
        Ok(Box::new(connection))
    }

    async fn post_json(
        &self,
        target: &Target,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, String> {
        let client = self.upgrade()?;
        let response = timeout(limit, Box::pin(client.post(target, body.into()))).await;
        response.map_err(|_| format!("timed out after {limit:?}"))?
    }
}
