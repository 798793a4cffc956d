//! Streaming subresources of pods: logs, exec, attach, port-forward and proxy. Bridges the
//! protocols of Kubernetes clients to the agent streams in [`crate::nodes`].

mod forward;
mod node_proxy;
mod proxy;
mod remote;
mod session;
mod spdy;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use quorate_objects::{FieldError, kinds};
use quorate_proto::v1;
use quorate_proto::v1::output::Data as Output;
use quorate_proto::v1::stream_request::Kind as StreamKind;
use quorate_registry::{ObjectKey, WriteOptions};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::Call;
use super::status::{Result, StatusError};
use crate::nodes::connect;
use crate::nodes::streams::{self, PodStream};
use remote::StdioOptions;
use upgrade::{Upgrade, websocket};

/// Subprotocols of exec and attach, newest first.
const REMOTE_COMMAND_PROTOCOLS: &[&str] = &["v5.channel.k8s.io", "v4.channel.k8s.io"];
const SPDY_TUNNEL_PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";
const WEBSOCKET_FORWARD_PROTOCOL: &str = "v4.channel.k8s.io";
const SPDY_FORWARD_PROTOCOL: &str = "portforward.k8s.io";
/// Ports of one WebSocket: their channels are numbered in a byte.
const MAX_PORTS: usize = 64;
/// A client that was sent nothing for this long is pinged. Reading from it may be blocked by a
/// process that ignores its input, so only a write can detect a disconnect.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for the first log chunk, so that an immediate failure is an error response and
/// not a truncated body.
const FIRST_CHUNK_TIMEOUT: Duration = Duration::from_millis(300);

/// Runs `serve` until it ends or the master does, and holds the permit meanwhile.
async fn hold(
    _permit: OwnedSemaphorePermit,
    cancel: CancellationToken,
    serve: impl Future<Output = ()>,
) {
    cancel.run_until_cancelled(serve).await;
}

impl Call {
    fn session_permit(&self) -> Result<OwnedSemaphorePermit> {
        let permits = Arc::clone(&self.rest.sessions);
        permits.try_acquire_owned().map_err(|_| StatusError::too_many("too many sessions are open"))
    }

    async fn pod_stream(&self, kind: StreamKind) -> Result<PodStream> {
        let (namespace, name) = (&self.request.namespace, &self.request.name);
        Ok(streams::open(&self.rest.nodes, namespace, name, kind).await?)
    }

    pub(super) async fn log(&self) -> Result<Response> {
        let options = self.log_options()?;
        let mut stream = self.pod_stream(StreamKind::Logs(options)).await?;
        let first = match tokio::time::timeout(FIRST_CHUNK_TIMEOUT, stream.output.next()).await {
            Ok(Some(Err(status))) => return Err(status.into()),
            Ok(Some(Ok(piece))) => Some(Some(piece)),
            Ok(None) => Some(None),
            Err(_) => None,
        };
        let pieces = futures::stream::unfold((first, stream), |(first, mut stream)| async {
            let next = match first {
                Some(first) => first.map(Ok),
                None => stream.output.next().await,
            };
            let piece = match next? {
                Ok(Output::Stdout(data) | Output::Stderr(data)) => Ok(data),
                Ok(Output::Exit(_)) => return None,
                Err(status) => Err(std::io::Error::other(status.message().to_owned())),
            };
            Some((piece, (None, stream)))
        });
        let mut response = Response::new(Body::from_stream(pieces));
        *response.status_mut() = StatusCode::OK;
        let plain = HeaderValue::from_static("text/plain");
        response.headers_mut().insert(CONTENT_TYPE, plain);
        Ok(response)
    }

    fn log_options(&self) -> Result<v1::LogOptions> {
        let query = &self.query;
        let text = |name: &str| query.get(name).unwrap_or_default().to_owned();
        let tail = query.parse::<i64>("tailLines", "number")?;
        let limit = query.parse::<i64>("limitBytes", "number")?;
        let since = query.parse::<i64>("sinceSeconds", "number of seconds")?;
        let since_time = text("sinceTime");
        let wrong = |field: &str, value: i64, message: &str| {
            let error = FieldError::invalid(field, value, message);
            Err(StatusError::invalid("PodLogOptions", &self.request.name, error))
        };
        if let Some(tail) = tail.filter(|tail| *tail < 0) {
            return wrong("tailLines", tail, "must be greater than or equal to 0");
        }
        if let Some(limit) = limit.filter(|limit| *limit < 1) {
            return wrong("limitBytes", limit, "must be greater than 0");
        }
        if let Some(since) = since.filter(|since| *since < 1) {
            return wrong("sinceSeconds", since, "must be greater than 0");
        }
        if since.is_some() && !since_time.is_empty() {
            let text = "at most one of `sinceTime` or `sinceSeconds` may be specified";
            let error = FieldError::forbidden("", text);
            return Err(StatusError::invalid("PodLogOptions", &self.request.name, error));
        }
        if !since_time.is_empty() && quorate_objects::time::parse(&since_time).is_err() {
            return Err(StatusError::bad_request(format!(
                "sinceTime {since_time:?} is not a valid timestamp"
            )));
        }
        let unsigned = |number: Option<i64>| u64::try_from(number.unwrap_or(0)).unwrap_or(0);
        Ok(v1::LogOptions {
            container: text("container"),
            follow: query.flag("follow")?,
            previous: query.flag("previous")?,
            timestamps: query.flag("timestamps")?,
            tail_lines: tail.unwrap_or(-1),
            since_seconds: unsigned(since),
            limit_bytes: unsigned(limit),
            since_time,
            stream: text("stream"),
        })
    }

    /// exec or attach.
    pub(super) async fn remote(
        &self,
        parts: &mut Parts,
        options: &WriteOptions,
    ) -> Result<Response> {
        let (query, attach) = (&self.query, self.request.subresource == "attach");
        let wanted = StdioOptions {
            stdin: query.flag("stdin")?,
            stdout: query.flag("stdout")?,
            stderr: query.flag("stderr")?,
            tty: query.flag("tty")?,
        };
        if !(wanted.stdin || wanted.stdout || wanted.stderr) {
            return Err(StatusError::bad_request(
                "you must specify at least 1 of stdin, stdout, stderr",
            ));
        }
        let StdioOptions { stdin, stdout, stderr, tty } = wanted;
        let stderr = stderr && !tty;
        let container = query.get("container").unwrap_or_default().to_owned();
        let kind = if attach {
            StreamKind::Attach(v1::AttachOptions { container, stdin, stdout, stderr, tty })
        } else {
            let command = query.all("command").map(str::to_owned).collect();
            StreamKind::Exec(v1::ExecOptions { container, command, stdin, stdout, stderr, tty })
        };
        let (namespace, name) = (&self.request.namespace, &self.request.name);
        connect::admit(&self.rest.registry, namespace, name, &kind, options).await?;
        let upgrade =
            Upgrade::of(parts, REMOTE_COMMAND_PROTOCOLS, &REMOTE_COMMAND_PROTOCOLS[1..]).await?;
        let permit = self.session_permit()?;
        let cancel = self.rest.cancel.clone();
        let pod = self.pod_stream(kind).await?;
        match upgrade {
            Upgrade::WebSocket(upgrade, _) => Ok(websocket(upgrade, move |socket| {
                hold(permit, cancel, remote::over_websocket(socket, pod, wanted))
            })),
            Upgrade::Spdy(upgrade, protocol) => upgrade::spdy(upgrade, &protocol, move |session| {
                hold(permit, cancel, remote::over_spdy(session, pod, wanted))
            }),
        }
    }

    /// Passes a request for the `proxy` subresource through admission, and then forwards it.
    pub(super) async fn admitted_proxy(&self, parts: Parts, body: Body) -> Result<Response> {
        if self.kind == &kinds::NODE {
            return Box::pin(self.node_proxy(parts)).await;
        }
        let options = self.client_options();
        if [&kinds::POD, &kinds::SERVICE].contains(&self.kind) {
            // What follows `/api/v1/namespaces/NAMESPACE/RESOURCE/NAME/proxy/`.
            let path = parts.uri.path().splitn(9, '/').nth(8).unwrap_or_default();
            let connection = json!({
                "apiVersion": "v1", "kind": format!("{}ProxyOptions", self.kind.kind),
                "path": format!("/{path}"),
            });
            let key = ObjectKey::new(self.kind, &self.request.namespace, &self.request.name);
            self.rest.registry.admit_connect(&key, "proxy", &connection, &options).await?;
        }
        Box::pin(self.proxy(parts, body)).await
    }

    pub(super) async fn port_forward(
        &self,
        parts: &mut Parts,
        options: &WriteOptions,
    ) -> Result<Response> {
        // Before anything is upgraded: errors are answers then.
        let key = self.load().await?.key();
        let ports: Vec<u32> = self.ports().unwrap_or_default().into_iter().map(u32::from).collect();
        let connection = connect::port_forward_options(&ports);
        self.rest.registry.admit_connect(&key, "portforward", &connection, options).await?;
        let upgrade = Upgrade::of(
            parts,
            &[SPDY_TUNNEL_PROTOCOL, WEBSOCKET_FORWARD_PROTOCOL],
            &[SPDY_FORWARD_PROTOCOL],
        )
        .await?;
        let permit = self.session_permit()?;
        let cancel = self.rest.cancel.clone();
        let target = Arc::new(forward::PodTarget {
            nodes: self.rest.nodes.clone(),
            namespace: self.request.namespace.clone(),
            pod: self.request.name.clone(),
        });
        match upgrade {
            Upgrade::WebSocket(upgrade, protocol) if protocol == SPDY_TUNNEL_PROTOCOL => {
                Ok(websocket(upgrade, move |socket| {
                    let serve = forward::over_spdy(upgrade::tunnel(socket), target);
                    hold(permit, cancel, serve)
                }))
            }
            Upgrade::WebSocket(upgrade, _) => {
                let ports = self.ports()?;
                Ok(websocket(upgrade, move |socket| {
                    hold(permit, cancel, forward::over_websocket(socket, target, ports))
                }))
            }
            Upgrade::Spdy(upgrade, protocol) => upgrade::spdy(upgrade, &protocol, move |session| {
                hold(permit, cancel, forward::over_spdy(session, target))
            }),
        }
    }

    fn ports(&self) -> Result<Vec<u16>> {
        let texts = self.query.all("ports").flat_map(|value| value.split(','));
        let parse = |text: &str| match text.trim().parse::<u16>() {
            Ok(port) if port > 0 => Ok(port),
            _ => Err(StatusError::bad_request(format!("ports: {text:?} is not a valid port"))),
        };
        let ports: Vec<u16> = texts.map(parse).collect::<Result<_>>()?;
        if ports.is_empty() || ports.len() > MAX_PORTS {
            let text = format!("ports: between 1 and {MAX_PORTS} must be given");
            return Err(StatusError::bad_request(text));
        }
        Ok(ports)
    }
}
