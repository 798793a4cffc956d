//! The `proxy` command: an HTTP proxy on loopback that serves the dashboard and the Kubernetes API
//! with the user's credentials.

mod upgrade;

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use clap::Args;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HOST, HeaderName, TRANSFER_ENCODING, UPGRADE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_client::{Body, Client};
use quorate_net_util::check_origin;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::print;
use upgrade::Upgrader;

/// Maximum number of concurrent connections.
const MAX_CONNECTIONS: usize = 512;
/// Request body limit; larger than any request that a master accepts.
const MAX_BODY_BYTES: usize = 8 << 20;
/// Headers that apply to one connection and are not forwarded.
const HOP_BY_HOP_HEADERS: [HeaderName; 5] =
    [CONNECTION, HOST, TRANSFER_ENCODING, UPGRADE, HeaderName::from_static("keep-alive")];

/// Arguments of `quorate proxy`.
#[derive(Args, Debug)]
pub struct Proxy {
    /// Port to listen on; 0 picks a free port
    #[arg(long, short = 'p', default_value_t = 8001)]
    port: u16,
    /// Loopback address to listen on
    #[arg(long, default_value = "127.0.0.1")]
    address: IpAddr,
}

impl Proxy {
    pub async fn run(self, context: &Context) -> Result<()> {
        let address = SocketAddr::new(self.address, self.port);
        if !address.ip().is_loopback() {
            let text = format!(
                "--address {} is not a loopback address: other hosts could use your credentials",
                self.address
            );
            return Err(CliError::local(text));
        }
        let client = context.client()?;
        let tls = context.cluster()?.live_tls()?;
        let upgrader = Upgrader { client: client.clone(), tls, timeout: context.timeout() };
        let unable = |e| CliError::local(format!("unable to listen on {address}: {e}"));
        let listener = TcpListener::bind(address).await.map_err(unable)?;
        let address = listener.local_addr()?;
        print::line(&format!("Starting to serve on {address}"))?;
        print::line(&format!("Dashboard: http://{address}/ui/"))?;
        tokio::select! {
            failed = accept(listener, client, Arc::new(upgrader)) => failed?,
            interrupted = tokio::signal::ctrl_c() => interrupted?,
        }
        Ok(())
    }
}

async fn accept(listener: TcpListener, client: Client, upgrader: Arc<Upgrader>) -> Result<()> {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        // The semaphore is never closed.
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return Ok(()) };
        let (stream, _) = listener.accept().await?;
        // Task "proxied connection": ends with its connection, and what fails is the client's matter.
        tokio::spawn(serve(stream, client.clone(), Arc::clone(&upgrader), Arc::new(permit)));
    }
}

async fn serve(
    stream: TcpStream,
    client: Client,
    upgrader: Arc<Upgrader>,
    permit: Arc<OwnedSemaphorePermit>,
) -> hyper::Result<()> {
    // For a terminal's echo; without it the connection is only slower.
    let _ = stream.set_nodelay(true);
    let answer = service_fn(|request| {
        let (client, upgrader) = (client.clone(), Arc::clone(&upgrader));
        let permit = Arc::clone(&permit);
        async move {
            let answer = match check_origin(request.headers()) {
                Ok(()) if is_upgrade(&request) => upgrader
                    .forward(request, permit)
                    .await
                    .unwrap_or_else(|error| refuse(StatusCode::BAD_GATEWAY, &error.to_string())),
                Ok(()) => pass(&client, request).await,
                Err(foreign) => refuse(StatusCode::FORBIDDEN, &foreign.to_string()),
            };
            Ok::<_, Infallible>(answer)
        }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .serve_connection(TokioIo::new(stream), answer)
        .with_upgrades()
        .await
}

/// Whether the request asks for a protocol that masters upgrade to. Other offers, such as the `h2c`
/// that some clients add to every request, are ignored.
fn is_upgrade<B>(request: &Request<B>) -> bool {
    let wanted = request.headers().get(UPGRADE).and_then(|value| value.to_str().ok());
    wanted.is_some_and(|wanted| {
        ["websocket", "SPDY/3.1"].iter().any(|known| wanted.eq_ignore_ascii_case(known))
    })
}

async fn pass(client: &Client, request: Request<Incoming>) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let Ok(body) = Limited::new(body, MAX_BODY_BYTES).collect().await else {
        return refuse(StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large or truncated");
    };
    HOP_BY_HOP_HEADERS.iter().for_each(|name| drop(parts.headers.remove(name)));
    parts.version = Version::HTTP_2;
    let answer = client.http(Request::from_parts(parts, body.to_bytes())).await;
    match answer {
        Ok(mut answer) => {
            *answer.version_mut() = Version::HTTP_11;
            answer
        }
        Err(error) => refuse(StatusCode::BAD_GATEWAY, &error.to_string()),
    }
}

fn refuse(code: StatusCode, text: &str) -> Response<Body> {
    let mut refusal = Response::new(Body::new(format!("{text}\n")));
    *refusal.status_mut() = code;
    refusal
}
