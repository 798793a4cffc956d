//! Logs, exec, attach and port-forward. The proxy serves the client's protocol itself, over a resumable
//! stream with the pod's agent. Each link of that stream is the client's own request, sent again.

use std::future::pending;
use std::sync::Arc;

use axum::http::header::{CONNECTION, CONTENT_LENGTH, UPGRADE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use quorate_pod_streams::resumable::LinkError;
use quorate_pod_streams::{
    DialError, LinkDialer, PodStream, PortDialer, StdioOptions, Upgrade, parse_ports,
};
use quorate_proto::failover::{IDEMPOTENCY_KEY, LINK_PORT, LINK_PROTOCOL, RETRY};
use serde_json::Value;
use tonic::Status;

use super::error::ProxyError;
use super::retry::{Exchange, Policy, new_key};
use super::route::{self, PodRoute};
use super::upstream::Upstream;

const MAX_STATUS_BYTES: usize = 64 << 10;

/// `None`: the request is malformed. Nothing has run, and it is to be forwarded as it is.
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
fn start(mut exchange: Exchange, master: String, response: Response) -> PodStream {
    exchange.policy = Policy::Resume;
    exchange.headers().insert(RETRY, HeaderValue::from_static("true"));
    PodStream::resumable(Links { exchange, master, first: Some(response) })
}

struct Links {
    exchange: Exchange,
    /// The master of the latest link.
    master: String,
    first: Option<Response>,
}

impl LinkDialer for Links {
    type Link = TokioIo<Upgraded>;

    async fn dial(&mut self) -> Result<Self::Link, DialError> {
        let response = if let Some(response) = self.first.take() {
            response
        } else {
            let (master, response) =
                open_link(&mut self.exchange).await.map_err(DialError::Refused)?;
            self.master = master;
            response
        };
        let link = hyper::upgrade::on(response).await.map_err(std::io::Error::other);
        Ok(TokioIo::new(link.map_err(LinkError::Broken)?))
    }

    async fn superseded(&mut self) {
        self.exchange.upstream.masters.monitor.is_superseded(&self.master).await;
    }
}
