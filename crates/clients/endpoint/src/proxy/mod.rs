//! Failover proxy: an HTTP proxy for the Kubernetes API that hides the failure of a master.

mod buffer;
mod credential;
mod error;
mod pod_stream;
mod retry;
mod route;
mod upstream;
mod watch;
mod websocket;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use axum::http::Request;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use quorate_client::Monitor;
use quorate_net_util::Severable;
use quorate_pki::{Gate, LiveTls, loopback_identity};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use self::credential::Credential;
use self::error::ProxyError;
use self::retry::{Exchange, Policy};
use self::route::Route;
use self::upstream::{Masters, Upstream};
use crate::idle::Connections;
use crate::net;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest gap between two requests on an HTTP/1.1 connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Open requests on one HTTP/2 connection.
const MAX_CALLS_PER_CONNECTION: u32 = 1000;

/// A failover proxy that has its port and its certificate.
pub struct FailoverProxy {
    listener: TcpListener,
    gate: Option<Gate>,
    pub(crate) connections: Connections,
}

impl FailoverProxy {
    /// Of `tls` it uses only the CA and the directory. `None`: plain HTTP on both sides.
    ///
    /// # Errors
    /// When its serving certificate cannot be read or created in that directory.
    pub fn new(listener: TcpListener, tls: Option<LiveTls>) -> io::Result<Self> {
        let gate = |tls: LiveTls| {
            let identity = loopback_identity(credential::directory(&tls)?)?;
            io::Result::Ok(Gate::with_identity(tls, Some(identity)))
        };
        Ok(Self { listener, gate: tls.map(gate).transpose()?, connections: Connections::default() })
    }

    pub(crate) async fn serve(self, monitor: Arc<Monitor>) {
        let masters = Arc::new(Masters::new(monitor));
        let serve = |stream: TcpStream| {
            let stream = self.connections.track(stream);
            let served = Box::pin(connection(stream, self.gate.clone(), Arc::clone(&masters)));
            async {
                if let Err(error) = served.await {
                    tracing::debug!(%error, "connection closed with an error");
                }
            }
        };
        net::accept(self.listener, serve).await;
    }
}

async fn connection(
    stream: Severable<TcpStream>,
    gate: Option<Gate>,
    masters: Arc<Masters>,
) -> Result<(), BoxError> {
    let Some(gate) = gate else { return http(stream, Upstream::new(masters, None)).await };
    let (stream, presented) = timeout(HANDSHAKE_TIMEOUT, gate.accept(stream)).await??;
    let credential = Credential { cluster: gate.tls().clone(), presented: presented.clone() };
    // Masters see a renewal of the caller's certificate, so its own expiry and CA are checked here.
    let invalidated = async move {
        let Some(presented) = presented else { return std::future::pending().await };
        gate.refused(&presented).await.to_string()
    };
    http(Severable::new(stream, invalidated), Upstream::new(masters, Some(credential))).await
}

async fn http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    upstream: Arc<Upstream>,
) -> Result<(), BoxError> {
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let response = Box::pin(handle(Arc::clone(&upstream), request.map(Body::new)));
        async { Ok::<_, Infallible>(response.await.into_response()) }
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    builder.http2().max_concurrent_streams(MAX_CALLS_PER_CONNECTION);
    builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await
}

async fn handle(upstream: Arc<Upstream>, request: Request<Body>) -> Result<Response, ProxyError> {
    let (mut parts, body) = request.into_parts();
    let route = Route::of(&parts);
    let socket = websocket::take(&mut parts, route).await?;
    let response = Box::pin(forward(upstream, route, parts, body)).await?;
    Ok(websocket::deliver(response, socket))
}

async fn forward(
    upstream: Arc<Upstream>,
    route: Route,
    parts: Parts,
    body: Body,
) -> Result<Response, ProxyError> {
    let policy = match route {
        Route::Grpc => return Err(ProxyError::Grpc),
        Route::Watch => return watch::serve(upstream, parts).await,
        Route::Pod(kind) => match pod_stream::serve(&upstream, &parts, kind).await? {
            Some(response) => return Ok(response),
            None => Policy::Once,
        },
        Route::Read => Policy::Read,
        Route::Write => Policy::Write,
        Route::Opaque => Policy::Once,
    };
    let mut exchange = Exchange::new(upstream, parts, policy).with_body(body).await?;
    Ok(exchange.send().await?.1)
}

#[cfg(test)]
#[path = "proxy_test.rs"]
mod tests;
