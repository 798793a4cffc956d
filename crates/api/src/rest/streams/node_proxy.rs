//! The `proxy` subresource of nodes: the kubelet's read-only endpoints, read through the agent's
//! session. No other path or port is forwarded, so `nodes/proxy` gives no access to containers.

use std::sync::Arc;

use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use quorate_dispatcher::streams;
use quorate_proto::v1;
use quorate_registry::ObjectKey;
use quorate_serve::auth::Attributes;
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;

use crate::rest::{Call, within};

/// The port on which a kubelet serves these endpoints.
const KUBELET_PORT: &str = "10250";
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
/// The prefix of the paths that an agent looks up in its log directory.
const LOGS: &str = "logs/";
/// The last byte of an agent's response to such a path.
const LOG_COMPLETE: u8 = 0xff;
const LOG_MISSING: u8 = 0xfe;
/// The parameters of the kubelet's log queries.
const LOG_QUERY: [&str; 6] = ["query", "sinceTime", "untilTime", "tailLines", "pattern", "boot"];
/// The other paths that are served, with their content types.
const ENDPOINTS: [(&str, &str); 6] = [
    ("healthz", PLAIN_TEXT),
    ("metrics", quorate_metrics::CONTENT_TYPE),
    ("metrics/cadvisor", quorate_metrics::CONTENT_TYPE),
    ("metrics/resource", quorate_metrics::CONTENT_TYPE),
    ("pods", "application/json"),
    ("stats/summary", "application/json"),
];

impl Call {
    /// Serves `nodes/NAME/proxy/PATH`.
    pub(super) async fn node_proxy(&self, parts: Parts) -> Result<Response> {
        let node = node_name(&self.request.name)?;
        let (path, content_type) = endpoint(parts.uri.path())?;
        if !matches!(parts.method, Method::GET | Method::HEAD) {
            return Err(StatusError::method_not_allowed());
        }
        // Decided on the very string that the agent gets, so no spelling avoids the check.
        let log_permit = path.starts_with(LOGS).then(|| self.permit_log_read(node)).transpose()?;
        let only_cpu_and_memory = self.query.flag("only_cpu_and_memory")?;
        let connection =
            json!({"apiVersion": "v1", "kind": "NodeProxyOptions", "path": format!("/{path}")});
        let (key, options) = (ObjectKey::new(self.kind, "", node), self.client_options());
        self.rest.registry.admit_connect(&key, "proxy", &connection, &options).await?;
        if path == "pods" {
            return Ok(pods_of(node));
        }
        let read = v1::NodeReadOptions { path: path.clone(), only_cpu_and_memory };
        let read = async {
            streams::read_node(&self.rest.nodes, node, read).await.map_err(StatusError::from)
        };
        let body = within("nothing was changed", read).await?;
        let body = match log_permit {
            Some(permit) => Bytes::from_owner(LogBody {
                content: log_content(body, node, &path)?,
                _permit: permit,
            }),
            None => Bytes::from(body),
        };
        let headers = [
            (CONTENT_TYPE, content_type),
            (CONTENT_SECURITY_POLICY, "sandbox"),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        Ok((headers, body).into_response())
    }

    /// Checks a read of logs. It needs `nodes/log`, because metrics scrapers hold `nodes/proxy`.
    fn permit_log_read(&self, node: &str) -> Result<OwnedSemaphorePermit> {
        let proxy = self.request.attributes(&self.query);
        let wanted = Attributes { subresource: "log".into(), name: node.into(), ..proxy };
        let allowed = self.rest.auth.require(&self.user, &wanted);
        allowed.map_err(|text| StatusError::forbidden(text).about("nodes", node))?;
        if let Some(name) = LOG_QUERY.iter().find(|name| self.query.all(name).next().is_some()) {
            return Err(StatusError::bad_request(format!(
                "the parameter {name} is not supported; request a whole file as logs/PATH, or run \
                 journalctl on the node"
            )));
        }
        let permit = Arc::clone(&self.rest.node_logs).try_acquire_owned();
        permit.map_err(|_| StatusError::too_many("too many node logs are being read; retry"))
    }
}

/// A response body that holds its permit until its memory is freed.
struct LogBody {
    content: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for LogBody {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

/// Extracts the file or listing from an agent's response.
fn log_content(mut response: Vec<u8>, node: &str, path: &str) -> Result<Vec<u8>> {
    match response.pop() {
        Some(LOG_COMPLETE) => Ok(response),
        Some(LOG_MISSING) if response.is_empty() => {
            let text = format!("{path:?} was not found on node {node:?}");
            Err(StatusError::new(StatusCode::NOT_FOUND, "NotFound", text))
        }
        _ => Err(StatusError::internal(format!("node {node:?} sent part of {path:?}; retry"))),
    }
}

/// Redirects to the list of a node's pods. Pod specs can hold passwords, so reading them takes the
/// permission to list pods, which a metrics scraper need not have.
fn pods_of(node: &str) -> Response {
    let node: String = form_urlencoded::byte_serialize(node.as_bytes()).collect();
    Redirect::temporary(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}"))
        .into_response()
}

/// Extracts the node name from `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`.
fn node_name(target: &str) -> Result<&str> {
    match target.split(':').collect::<Vec<_>>().as_slice() {
        [name] | [name, "" | KUBELET_PORT] | ["" | "http" | "https", name, "" | KUBELET_PORT] => {
            Ok(*name)
        }
        _ => Err(StatusError::bad_request(format!(
            "invalid proxy target {target:?}: must be NAME or NAME:{KUBELET_PORT}; reach other \
             ports of a node through pods/proxy"
        ))),
    }
}

/// The agent's path and the content type for what follows `/api/v1/nodes/NAME/proxy/`.
fn endpoint(url_path: &str) -> Result<(String, &'static str)> {
    let path = url_path.trim_matches('/').splitn(6, '/').nth(5).unwrap_or_default();
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let path: &str = if decoded == "logs" { LOGS } else { &decoded };
    if path.starts_with(LOGS) {
        return Ok((path.to_owned(), PLAIN_TEXT));
    }
    let found = ENDPOINTS.into_iter().find(|(known, _)| *known == path);
    found.map(|(known, content_type)| (known.to_owned(), content_type)).ok_or_else(|| {
        let known = ENDPOINTS.map(|(known, _)| known).join(", ");
        let text = format!("nodes do not serve the path {path:?}; use one of: {known}, {LOGS}");
        StatusError::new(StatusCode::NOT_FOUND, "NotFound", text)
    })
}

#[cfg(test)]
#[path = "node_proxy_test.rs"]
mod tests;
