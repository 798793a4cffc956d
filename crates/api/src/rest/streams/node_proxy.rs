//! The `proxy` subresource of nodes: the kubelet's read-only endpoints, read through the agent's
//! session. No other path or port is forwarded, so `nodes/proxy` gives no access to containers.

use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use quorate_dispatcher::streams;
use quorate_proto::v1;
use quorate_registry::ObjectKey;
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::json;

use crate::rest::{Call, within};

/// The port on which a kubelet serves these endpoints.
const KUBELET_PORT: &str = "10250";
/// The paths that are served, with their content types.
const ENDPOINTS: [(&str, &str); 6] = [
    ("healthz", "text/plain; charset=utf-8"),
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
        let only_cpu_and_memory = self.query.flag("only_cpu_and_memory")?;
        let connection =
            json!({"apiVersion": "v1", "kind": "NodeProxyOptions", "path": format!("/{path}")});
        let (key, options) = (ObjectKey::new(self.kind, "", node), self.client_options());
        self.rest.registry.admit_connect(&key, "proxy", &connection, &options).await?;
        if path == "pods" {
            return Ok(pods_of(node));
        }
        let read = v1::NodeReadOptions { path: path.to_owned(), only_cpu_and_memory };
        let read = async {
            streams::read_node(&self.rest.nodes, node, read).await.map_err(StatusError::from)
        };
        let body = within("nothing was changed", read).await?;
        Ok(([(CONTENT_TYPE, content_type), (CONTENT_SECURITY_POLICY, "sandbox")], body)
            .into_response())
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

/// The [`ENDPOINTS`] entry for the path after `/api/v1/nodes/NAME/proxy/`.
fn endpoint(url_path: &str) -> Result<(&'static str, &'static str)> {
    let path = url_path.trim_matches('/').splitn(6, '/').nth(5).unwrap_or_default();
    ENDPOINTS.into_iter().find(|(known, _)| *known == path).ok_or_else(|| {
        let known = ENDPOINTS.map(|(known, _)| known).join(", ");
        let text = format!("nodes do not serve the path {path:?}; use one of: {known}");
        StatusError::new(StatusCode::NOT_FOUND, "NotFound", text)
    })
}

#[cfg(test)]
#[path = "node_proxy_test.rs"]
mod tests;
