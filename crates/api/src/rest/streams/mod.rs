//! Streaming subresources of pods: logs, exec, attach, port-forward and proxy. Bridges the
//! protocols of Kubernetes clients to the agent streams in [`quorate_dispatcher`].

mod html;
mod link;
mod node_proxy;
mod proxy;

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use quorate_dispatcher::{connect, streams};
use quorate_objects::{FieldError, kinds};
use quorate_pod_streams::{BodySocket, PodStream, PortDialer, StdioOptions, Upgrade, parse_ports};
use quorate_proto::v1;
use quorate_proto::v1::stream_request::Kind as StreamKind;
use quorate_registry::{ObjectKey, WriteOptions};
use quorate_serve::kubernetes_status::{Result, StatusError};
use quorate_serve::response_body::UpgradeGuards;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use super::Call;

/// Holds the permit while running `serve`, until it finishes or the master shuts down.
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

    /// Acquires a session permit. The returned future holds it and resolves when the master shuts
    /// down.
    fn session(&self) -> Result<impl Future<Output = ()> + use<>> {
        Ok(hold(self.session_permit()?, self.rest.cancel.clone(), std::future::pending()))
    }

    fn port_dialer(&self, pod: String) -> Arc<PortDialer> {
        let target = Arc::new((self.rest.nodes.clone(), self.request.namespace.clone(), pod));
        Arc::new(move |port| {
            let target = Arc::clone(&target);
            Box::pin(async move {
                let (nodes, namespace, pod) = &*target;
                let kind = StreamKind::PortForward(v1::PortForwardOptions { port: port.into() });
                streams::open(nodes, namespace, pod, kind).await
            })
        })
    }

    pub(super) async fn log(&self, parts: &mut Parts) -> Result<Response> {
        let kind = StreamKind::Logs(self.log_options()?);
        if self.wants_link() {
            return Box::pin(self.link(parts, Some(kind))).await;
        }
        let socket = BodySocket::for_log(parts).await?;
        Ok(self.deliver(self.pod_stream(kind).await?.into_log_response().await?, socket))
    }

    /// Moves the body of a watch or log to the client's WebSocket, if it has asked for one.
    pub(super) fn deliver(&self, response: Response, socket: Option<BodySocket>) -> Response {
        let Some(socket) = socket else { return response };
        let (guards, cancel) = (UpgradeGuards::default(), self.rest.cancel.clone());
        let held = guards.clone();
        let mut response = socket.serve(response.into_body(), async move {
            let _held = held;
            cancel.cancelled().await;
        });
        response.extensions_mut().insert(guards);
        response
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

    /// Serves `exec` and `attach`.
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
        if self.wants_link() {
            return Box::pin(self.link(parts, Some(kind))).await;
        }
        let upgrade = Upgrade::for_command(parts).await?;
        let session = self.session()?;
        Ok(upgrade.serve_command(self.pod_stream(kind).await?, wanted, session))
    }

    /// Passes a request for the `proxy` subresource through admission, and then forwards it.
    pub(super) async fn admitted_proxy(&self, parts: Parts, body: Body) -> Result<Response> {
        if self.kind == &kinds::NODE {
            return Box::pin(self.node_proxy(parts)).await;
        }
        let options = self.client_options();
        if [&kinds::POD, &kinds::SERVICE].contains(&self.kind) {
            // The path after `/api/v1/namespaces/NAMESPACE/RESOURCE/NAME/proxy/`.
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
        // Check before the upgrade, while errors can still be returned as HTTP responses.
        let key = self.load().await?.key();
        let ports = parse_ports(self.query.all("ports"));
        let named: Vec<u32> = ports.iter().flatten().map(|port| u32::from(*port)).collect();
        let connection = connect::port_forward_options(&named);
        self.rest.registry.admit_connect(&key, "portforward", &connection, options).await?;
        if self.wants_link() {
            return Box::pin(self.link(parts, self.link_port()?)).await;
        }
        let upgrade = Upgrade::for_ports(parts).await?;
        Ok(upgrade.serve_ports(self.port_dialer(key.name), ports, self.session()?)?)
    }
}
