//! Listener and connection handling: TLS, HTTP/1.1 and HTTP/2 on one port, keepalives, the
//! connection limit and graceful shutdown.

mod challenge;
mod cork;
mod executor;
mod ipv6;
mod shed;
mod slots;
mod yield_first;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use quorate_host::{Listener, Stream};
use quorate_net_util::AuthorityRewrite;
use quorate_net_util::Severable;
use quorate_pki::Gate;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{Service, ServiceExt as _};

use crate::auth::Peer;
use crate::concurrency::Metrics;
pub use challenge::Thumbprint;
use cork::Corked;
use executor::InlineExecutor;
pub use ipv6::{Accepted, Ipv6Listeners};
pub use shed::CloseSignals;
use shed::Shedder;
pub use slots::Connection;
use slots::{Slot, Slots};
use yield_first::YieldBeforePoll;

/// HTTP/2 ping interval and timeout: a dead connection is detected within twice this.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// TCP keepalive settings, which detect dead connections for HTTP/1.1, since it has no pings.
const TCP_IDLE: Duration = Duration::from_secs(10);
const TCP_INTERVAL: Duration = Duration::from_secs(5);
/// Sent data must be acknowledged within this time.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the TLS handshake, and again for the first bytes that reveal the HTTP version. After
/// that a client may stay idle.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client with a revoked certificate stays connected, so that it can receive the
/// rejection reason.
const REFUSED_LINGER: Duration = Duration::from_secs(10);
/// Longest gap between two requests on an HTTP/1.1 connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// How long in-flight requests may take to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// At shutdown, a new connection has this long from its start to send its first request.
const FIRST_REQUEST_GRACE: Duration = Duration::from_millis(200);
/// Delay after a failed accept, typically for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Requests in flight at which connections start to batch responses; see [`YieldBeforePoll`].
const BATCHING_THRESHOLD: usize = 4;
/// Open calls at which a connection batches even on an idle master, because one write can wake all
/// of its watches.
const BATCHING_CALLS: usize = 16;
/// Maximum concurrent HTTP/2 streams per connection.
const MAX_CALLS_PER_CONNECTION: u32 = 4096;

/// Whether the path belongs to etcd's KV service, whose calls are frequent and cheap.
pub fn is_etcd_kv(path: &str) -> bool {
    path.starts_with("/etcdserverpb.KV/")
}

/// Serves until shutdown, then stops accepting connections and briefly drains in-flight
/// requests. The connections of the IPv6 listeners, which must close at shutdown, share the limit.
pub async fn serve<S>(
    (listener, mut ipv6): (Listener, mpsc::Receiver<Accepted>),
    tls: Option<Gate>,
    thumbprint: Thumbprint,
    service: S,
    metrics: Arc<Metrics>,
    max_connections: usize,
    signals: CloseSignals,
) where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
{
    let (slots, tasks) = (Slots::new(max_connections), TaskTracker::new());
    let start = |stream: Stream, slot: Option<Slot>, service: S| {
        let Some(slot) = slot else { return };
        let shedder = Arc::new(Shedder::new(&signals));
        let (cancel, tls, thumbprint) =
            (shedder.drain.clone(), tls.clone(), Arc::clone(&thumbprint));
        let (metrics, calls) = (Arc::clone(&metrics), InlineExecutor::default());
        let open = calls.clone();
        let is_busy = move || {
            metrics.in_flight() >= BATCHING_THRESHOLD || open.spawned_calls() >= BATCHING_CALLS
        };
        // The task exits when the connection closes. Errors are the client's concern, so they are
        // logged at debug level only.
        let connection = async move {
            let (handle, observer) = (Arc::clone(&slot.connection), Arc::clone(&shedder));
            let service = service.map_request(move |mut request: Request<Incoming>| {
                observer.note_request(request.uri().path());
                request.extensions_mut().insert(Arc::clone(&handle));
                request
            });
            let ended = tokio::select! {
                biased;
                () = slot.connection.closing() => Err("closed by the server".into()),
                () = shedder.shed() => Err("this master cannot reach the leader".into()),
                ended = connection(stream, tls, thumbprint, service, calls, cancel) => ended,
            };
            if let Err(error) = ended {
                tracing::debug!(address = %slot.connection.client, %error, "connection closed with an error");
            }
            drop(slot);
        };
        tasks.spawn(YieldBeforePoll::new(connection, is_busy));
    };
    loop {
        let accepted = tokio::select! {
            biased;
            () = signals.shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
            Some(accepted) = ipv6.recv() => Ok(accepted),
        };
        match accepted {
            Ok((stream, address)) => start(stream, slots.take(address).await, service.clone()),
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    // Serve the connections in the accept queue too: they may have sent a request, and closing the
    // listener would reset them.
    for (stream, address) in listener.drain(max_connections) {
        start(stream, slots.take(address).await, service.clone());
    }
    while let Some((stream, address)) = ipv6.recv().await {
        start(stream, slots.take(address).await, service.clone());
    }
    tasks.close();
    if tokio::time::timeout(DRAIN_TIMEOUT, tasks.wait()).await.is_err() {
        tracing::warn!("API server shut down with requests still in flight");
    }
}

type ConnectionError = Box<dyn std::error::Error + Send + Sync>;

async fn connection<S>(
    stream: Stream,
    tls: Option<Gate>,
    thumbprint: Thumbprint,
    service: S,
    calls: InlineExecutor,
    cancel: CancellationToken,
) -> Result<(), ConnectionError>
where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
{
    stream.configure(prepare)?;
    let first_request = Instant::now() + FIRST_REQUEST_GRACE;
    let end = async move {
        cancel.cancelled().await;
        first_request
    };
    let Some(gate) = tls else {
        return http(stream, Peer::plain(), service, calls, end).await;
    };
    let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
    let detected = timeout_at(deadline, Box::pin(challenge::detect(&stream, &thumbprint))).await?;
    if let Some(thumbprint) = detected {
        return Ok(timeout_at(deadline, Box::pin(challenge::answer(stream, thumbprint))).await??);
    }
    let handshake = timeout_at(deadline, Box::pin(gate.accept(stream)));
    let (stream, presented) = handshake.await??;
    let mut peer = presented.map(|presented| Peer::certified(presented, gate)).unwrap_or_default();
    http(Severable::new(stream, invalidated(&mut peer)), peer, service, calls, end).await
}

/// Resolves when the connection must close because its certificate is revoked or expired, or its CA
/// is no longer trusted, or because the ID token that has upgraded it is no longer valid.
fn invalidated(peer: &mut Peer) -> impl Future<Output = String> + use<> {
    let (certificate, refused) = (peer.certificate.clone(), peer.refusal().is_some());
    let (closer, ends) = certificate.is_none().then(|| mpsc::channel(1)).unzip();
    peer.closer = closer;
    async move {
        let Some((presented, gate)) = certificate else {
            if let Some(mut ends) = ends
                && let Some(end) = ends.recv().await
            {
                end.await;
                return "the ID token has expired, or is no longer accepted".to_owned();
            }
            return std::future::pending().await;
        };
        if refused {
            tokio::time::sleep(REFUSED_LINGER).await;
        }
        gate.refused(&presented).await.to_string()
    }
}

fn prepare(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_IDLE).with_interval(TCP_INTERVAL))?;
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))
}

/// An extension of every request but etcd's KV calls, to close its connection gracefully.
#[derive(Clone, Debug, Default)]
pub struct Reconnect(Arc<Notify>);

impl Reconnect {
    /// Lets the requests in flight finish, and makes the client open a new connection for its next
    /// one, which a load balancer can give to another master.
    pub fn request(&self) {
        self.0.notify_one();
    }
}

/// Serves HTTP on one connection. `end` resolves when it must drain, with the deadline for the
/// connection's first request.
async fn http<I, S>(
    stream: I,
    peer: Peer,
    service: S,
    calls: InlineExecutor,
    end: impl Future<Output = Instant>,
) -> Result<(), ConnectionError>
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
{
    let (peer, begun, known) = (Arc::new(peer), Arc::new(Notify::new()), Arc::new(Notify::new()));
    let stream = Corked::new(stream);
    let (heard, socket, executor) = (Arc::clone(&begun), stream.clone(), calls.clone());
    let reconnect = Reconnect::default();
    let requested = Arc::clone(&reconnect.0);
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        heard.notify_one();
        let is_kv = is_etcd_kv(request.uri().path());
        if request.version() == Version::HTTP_2 {
            socket.cork();
            if is_kv {
                executor.next_is_light();
            }
        }
        request.extensions_mut().insert(Arc::clone(&peer));
        if !is_kv {
            request.extensions_mut().insert(reconnect.clone());
        }
        service.clone().oneshot(request)
    });
    let mut builder = Builder::new(calls.clone());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_INTERVAL)
        .max_concurrent_streams(MAX_CALLS_PER_CONNECTION);
    let io = TokioIo::new(AuthorityRewrite::new(stream.clone(), Arc::clone(&known)));
    let connection = builder.serve_connection_with_upgrades(io, service);
    tokio::pin!(connection);
    let silent = async {
        if tokio::time::timeout(HANDSHAKE_TIMEOUT, known.notified()).await.is_ok() {
            std::future::pending::<()>().await;
        }
    };
    let end = async {
        let first_request = end.await;
        // On shutdown hyper drops a connection that it has not read from yet, which would lose a
        // request that was just sent.
        let _ = timeout_at(first_request, begun.notified()).await;
    };
    let served = std::pin::pin!(async {
        tokio::select! {
            ended = connection.as_mut() => return ended,
            () = silent => return Err("timed out waiting for the client's first bytes".into()),
            () = end => {}
            () = requested.notified() => {}
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    });
    calls.beside(stream.flushing(served)).await?
}

#[cfg(test)]
#[path = "connections_test.rs"]
mod tests;
