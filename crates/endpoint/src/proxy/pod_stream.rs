//! Logs, exec, attach and port-forward. The proxy serves the client's protocol itself, over a resumable
//! stream with the pod's agent. Each link of that stream is the client's own request, sent again.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::{CONNECTION, CONTENT_LENGTH, UPGRADE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use futures::StreamExt as _;
use hyper_util::rt::TokioIo;
use quorate_pod_streams::resumable::{LinkError, RESUME_TIMEOUT, Resumable, confirm};
use quorate_pod_streams::{
    Output, PodStream, PortDialer, StdioOptions, Upgrade, failure_code, parse_ports,
};
use quorate_proto::failover::{IDEMPOTENCY_KEY, LINK_PORT, LINK_PROTOCOL, RETRY};
use quorate_proto::v1;
use quorate_proto::v1::agent_frame::Frame;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::error::ProxyError;
use super::retry::{Exchange, Policy, new_key};
use super::route::{self, PodRoute};
use super::upstream::Upstream;

/// Bounds of the delay before a new link. It grows while handshakes fail.
const MIN_DELAY: Duration = Duration::from_millis(10);
const MAX_DELAY: Duration = Duration::from_secs(2);
const MAX_STATUS_BYTES: usize = 64 << 10;

/// `None`: the request is malformed, or the master or the agent is too old. Nothing has run, and the
/// request is to be forwarded as it is.
pub(super) async fn serve(
    upstream: &Arc<Upstream>,
    request: &Parts,
    route: PodRoute,
) -> Result<Option<Response>, ProxyError> {
    let upgrade = match route {
        PodRoute::Log => Ok(None),
        PodRoute::Command => Upgrade::for_command(&mut request.clone()).await.map(Some),
        PodRoute::PortForward => Upgrade::for_ports(&mut request.clone()).await.map(Some),
    };
    let Ok(upgrade) = upgrade else { return Ok(None) };
    let mut exchange = link_request(upstream, request);
    let (master, response) = exchange.send().await?;
    Ok(match (response.status(), upgrade) {
        (StatusCode::SWITCHING_PROTOCOLS, None) => {
            Some(start(exchange, master, response).into_log_response().await?)
        }
        (StatusCode::SWITCHING_PROTOCOLS, Some(upgrade)) => {
            let [stdin, stdout, stderr, tty] =
                ["stdin", "stdout", "stderr", "tty"].map(|name| route::flag(&request.uri, name));
            let wanted = StdioOptions { stdin, stdout, stderr, tty };
            Some(upgrade.serve_command(start(exchange, master, response), wanted, pending()))
        }
        (StatusCode::NO_CONTENT, Some(upgrade)) => {
            let ports: Vec<_> = route::values(&request.uri, "ports").collect();
            let ports = parse_ports(ports.iter().map(AsRef::as_ref));
            upgrade
                .serve_ports(dialer(Arc::clone(upstream), request.clone()), ports, pending())
                .ok()
        }
        (StatusCode::BAD_REQUEST, _) => None,
        _ => Some(response),
    })
}

/// The request for the links of a new stream.
fn link_request(upstream: &Arc<Upstream>, request: &Parts) -> Exchange {
    let mut exchange = Exchange::new(Arc::clone(upstream), request.clone(), Policy::Open);
    let headers = exchange.headers();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(LINK_PROTOCOL));
    headers.insert(IDEMPOTENCY_KEY, new_key());
    headers.remove(CONTENT_LENGTH);
    headers.remove(LINK_PORT);
    exchange
}

fn dialer(upstream: Arc<Upstream>, request: Parts) -> Arc<PortDialer> {
    Arc::new(move |port| {
        let mut exchange = link_request(&upstream, &request);
        exchange.headers().insert(LINK_PORT, port.into());
        // kubectl ends the whole session when one connection fails.
        exchange.policy = Policy::Resume;
        Box::pin(async move {
            let (master, response) = open_link(&mut exchange).await.map_err(Status::unavailable)?;
            Ok(start(exchange, master, response))
        })
    })
}

async fn open_link(exchange: &mut Exchange) -> Result<(String, Response), String> {
    let (master, response) = exchange.send().await.map_err(|error| error.to_string())?;
    let code = response.status();
    if code == StatusCode::SWITCHING_PROTOCOLS {
        return Ok((master, response));
    }
    let body = axum::body::to_bytes(response.into_body(), MAX_STATUS_BYTES).await;
    let status: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    Err(status["message"].as_str().map_or_else(|| code.to_string(), str::to_owned))
}

/// Starts a stream on its first link.
fn start(exchange: Exchange, master: String, response: Response) -> PodStream {
    let ((input, outgoing), (incoming, frames)) = (mpsc::channel(1), mpsc::channel(1));
    // Task "resumable stream": ends with its client or its pod, and reports a failure to the client.
    tokio::spawn(async move {
        let mut stream = Resumable::new(outgoing, incoming);
        let failure = carry(&mut stream, exchange, master, response).await.err().map(|problem| {
            tracing::warn!(problem, "failed to resume pod stream");
            let message = format!("the connection to the pod was lost: {problem}");
            let failure = v1::StreamFailure { reason: "Failed".into(), message };
            v1::AgentFrame { frame: Some(Frame::Failure(failure)) }
        });
        stream.finish(failure).await;
    });
    let failed = |failure| Status::new(failure_code(&failure), failure.message);
    PodStream { input, output: Output::new(ReceiverStream::new(frames).map(Ok), failed) }
}

/// Runs a stream over one link after another, until it is over.
async fn carry(
    stream: &mut Resumable<v1::Input, v1::AgentFrame>,
    mut exchange: Exchange,
    mut master: String,
    mut response: Response,
) -> Result<(), String> {
    exchange.policy = Policy::Resume;
    exchange.headers().insert(RETRY, HeaderValue::from_static("true"));
    let monitor = Arc::clone(&exchange.upstream.masters.monitor);
    let (mut instance, mut broken_since) = (None, None);
    loop {
        let run = async {
            let link = hyper::upgrade::on(response).await.map_err(std::io::Error::other)?;
            let mut link = TokioIo::new(link);
            confirm(&mut link, &mut instance).await?;
            broken_since = None;
            stream.run(link).await
        };
        tokio::select! {
            ended = run => match ended {
                Ok(()) => return Ok(()),
                Err(LinkError::Fatal(problem)) => return Err(problem.to_owned()),
                Err(error) => tracing::debug!(%error, master, "pod stream lost its link"),
            },
            () = monitor.is_superseded(&master) => {}
        }
        let broken_for = broken_since.get_or_insert_with(Instant::now).elapsed();
        if broken_for > RESUME_TIMEOUT {
            return Err("the node's agent does not accept the stream; see its log".into());
        }
        sleep(broken_for.clamp(MIN_DELAY, MAX_DELAY)).await;
        (master, response) = open_link(&mut exchange).await?;
    }
}
