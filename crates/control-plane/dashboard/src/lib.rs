// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod assets;
mod elections;
mod status;
mod volumes;
mod whatif;
mod why;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use quorate_admin::Admin;
use quorate_proto::v1::scheduler_server::Scheduler;
use quorate_registry::Registry;
use quorate_serve::auth::Attributes;
use quorate_store::SharedStore;
use serde_json::Value;

use status::Reporter;

const STATUS: &str = "/ui/status";
const VOLUMES: &str = "/ui/volumes";
const WHAT_IF: &str = "/ui/whatif";
const WHY: &str = "/ui/why";
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The gRPC method whose authorization applies to this path, if it is a data route.
pub fn grpc_method(path: &str) -> Option<&'static str> {
    match path {
        STATUS | VOLUMES => Some("/quorate.v1.Cluster/Status"),
        WHAT_IF => Some("/quorate.v1.Scheduler/WhatIf"),
        WHY => Some("/quorate.v1.Scheduler/Explain"),
        _ => None,
    }
}

/// The permission that a data route needs beyond that of its [`grpc_method`].
pub fn permission(path: &str) -> Option<Attributes> {
    (path == VOLUMES).then(|| Attributes {
        verb: "list".into(),
        resource: "persistentvolumeclaims".into(),
        ..Attributes::default()
    })
}

/// Whether the path is served without credentials.
pub fn is_public(path: &str) -> bool {
    is_ours(path) && grpc_method(path).is_none()
}

/// Whether the path belongs to the dashboard.
pub fn is_ours(path: &str) -> bool {
    path == "/ui" || path.starts_with("/ui/")
}

/// Redirects a browser to a relative URL.
pub fn redirect(to: &'static str) -> Response {
    (StatusCode::FOUND, [(LOCATION, to)]).into_response()
}

/// Serves a static file; `None` if there is no such file.
pub fn serve(path: &str) -> Option<Response> {
    // The page refers to its files by relative URLs, so it needs the trailing slash.
    let Some(name) = path.strip_prefix("/ui/") else { return Some(redirect("ui/")) };
    let (media_type, content) = assets::find(name)?;
    let headers = [
        (CONTENT_TYPE, media_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-cache"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    Some((headers, content).into_response())
}

/// The state behind the data routes.
pub struct Dashboard {
    registry: Registry,
    reporter: Arc<Reporter>,
    scheduler: Arc<dyn Scheduler>,
}

impl Dashboard {
    pub fn new(
        registry: Registry,
        store: SharedStore,
        admin: Admin,
        version: String,
        scheduler: impl Scheduler,
    ) -> Self {
        let reporter = Reporter::start(registry.clone(), store, admin, version);
        Self { registry, reporter, scheduler: Arc::new(scheduler) }
    }

    /// Adds the data routes. The middleware authorizes them; see [`grpc_method`].
    pub fn routes(&self, router: Router) -> Router {
        let (reporter, scheduler) = (Arc::clone(&self.reporter), Arc::clone(&self.scheduler));
        let status = move || async move { json(&reporter.cluster_status().await) };
        let why = move |request: Request<Body>| async move {
            why::explain(&*scheduler, request.into_parts().0).await.map(|value| json(&value))
        };
        let registry = self.registry.clone();
        let claims = move || async move { volumes::summary(registry).await.map(|it| json(&it)) };
        let scheduler = Arc::clone(&self.scheduler);
        let what_if = move || async move { whatif::verdict(&*scheduler).await.map(|it| json(&it)) };
        let router = router.route(STATUS, get(status)).route(VOLUMES, get(claims));
        router.route(WHAT_IF, get(what_if)).route(WHY, get(why))
    }

    /// Records elections until the store stops.
    pub async fn run(&self) {
        self.reporter.record_elections().await;
    }
}

fn json(value: &Value) -> Response {
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    (headers, value.to_string()).into_response()
}

#[cfg(test)]
#[path = "ui_test.rs"]
mod tests;
