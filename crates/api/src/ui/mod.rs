//! Web dashboard: serves the static files in this directory, and `/ui/status` for the control plane
//! status that the Kubernetes API does not provide.
//!
//! The static files are public because they contain no data; the page fetches data with the
//! viewer's credentials. Its content security policy forbids external resources and framing.

use std::time::Duration;

use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION};
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse as _, Response};
use quorate_objects::kinds;
use quorate_registry::Registry;
use quorate_store::Store;
use serde_json::json;

use crate::etcd::alarm_name;
use crate::grpc::cluster::is_ready;

/// Name, media type and content.
const FILES: [(&str, &str, &str); 5] = [
    ("", "text/html; charset=utf-8", include_str!("index.html")),
    ("style.css", "text/css; charset=utf-8", include_str!("style.css")),
    ("app.js", "text/javascript; charset=utf-8", include_str!("app.js")),
    ("api.js", "text/javascript; charset=utf-8", include_str!("api.js")),
    ("kinds.js", "text/javascript; charset=utf-8", include_str!("kinds.js")),
];
/// What is no file but an answer.
const STATUS: &str = "/ui/status";
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// A master that does not respond within this time is shown as unreachable.
const PEER_TIMEOUT: Duration = Duration::from_millis(700);

/// Is it a part of the page that everybody may see?
pub(crate) fn is_public(path: &str) -> bool {
    is_ours(path) && path != STATUS
}

/// Is the path one of the page's?
pub(crate) fn is_ours(path: &str) -> bool {
    path == "/ui" || path.starts_with("/ui/")
}

/// Leads browsers to the page.
pub(crate) fn redirect(to: &'static str) -> Response {
    (StatusCode::FOUND, [(LOCATION, to)]).into_response()
}

/// Answers a path of the page; `None`: there is no such file.
pub(crate) async fn serve(path: &str, store: &dyn Store, registry: &Registry) -> Option<Response> {
    if path == STATUS {
        let text = status(store, registry).await.to_string();
        return Some(([(CONTENT_TYPE, "application/json")], text).into_response());
    }
    // Its files are named relative to it.
    let Some(name) = path.strip_prefix("/ui/") else { return Some(redirect("ui/")) };
    let (_, kind, content) = FILES.iter().find(|(file, _, _)| *file == name)?;
    let headers: [(HeaderName, &str); 3] =
        [(CONTENT_TYPE, *kind), (CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")];
    Some((headers, *content).into_response())
}

/// Which masters answer this one, and what it knows of them.
async fn status(store: &dyn Store, registry: &Registry) -> serde_json::Value {
    let status = store.status();
    // About no node at all: who answers lives.
    let answers = registry.query_peer_heartbeats(Vec::new(), PEER_TIMEOUT, PEER_TIMEOUT).await;
    let lives = |id| id == status.id || answers.iter().any(|(member, _)| *member == id);
    let members = status.members.iter().map(|one| &one.member).map(|member| {
        json!({"name": member.name, "learner": member.learner, "answers": lives(member.id)})
    });
    let nodes = registry.cache().list(&kinds::NODE, None);
    json!({
        "members": members.collect::<Vec<_>>(),
        "leader": status.leadership.leader.as_ref().map(|leader| &leader.name),
        "term": status.leadership.term,
        "nodesReady": nodes.iter().filter(|node| is_ready(node)).count(),
        "nodesTotal": nodes.len(),
        "alarms": status.own_alarms().map(alarm_name).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
#[path = "ui_test.rs"]
mod tests;
