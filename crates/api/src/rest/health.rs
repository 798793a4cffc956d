//! Health endpoints: `/healthz`, `/livez` and `/readyz` with their named checks, and etcd's
//! `/health`.

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};

use quorate_registry::has_leader;
use quorate_serve::kubernetes_status::{Result, StatusError};
use quorate_store::AlarmKind;
use serde_json::json;

use super::Rest;
use super::request::query::Query;

/// Liveness does not depend on other masters: restarting this one would not fix their outage.
const LIVENESS_CHECKS: &[&str] = &["ping"];
/// Checks that must pass for this master to serve requests.
const READINESS_CHECKS: &[&str] = &["ping", "caches", "data", "leader", "shutdown"];

pub(super) async fn serve(rest: &Rest, path: &str, query: &Query) -> Result<Response> {
    let mut parts = path.trim_matches('/').split('/');
    let endpoint = parts.next().unwrap_or_default();
    if endpoint == "health" && parts.clone().next().is_none() {
        return Ok(as_etcd(rest).await);
    }
    let checks = match endpoint {
        "livez" => LIVENESS_CHECKS,
        "healthz" | "readyz" => READINESS_CHECKS,
        _ => return Err(StatusError::no_resource()),
    };
    let one = parts.next();
    if parts.next().is_some() || one.is_some_and(|one| !checks.contains(&one)) {
        return Err(StatusError::no_resource());
    }
    let excluded: Vec<&str> = query.all("exclude").collect();
    let mut text = String::new();
    let mut failed = Vec::new();
    for name in checks.iter().filter(|name| one.is_none_or(|one| one == **name)) {
        if excluded.contains(name) {
            text.push_str(&format!("[+]{name} excluded: ok\n"));
            continue;
        }
        match problem(rest, name).await {
            None => text.push_str(&format!("[+]{name} ok\n")),
            Some(reason) => {
                text.push_str(&format!("[-]{name} failed: {reason}\n"));
                failed.push(*name);
            }
        }
    }
    let verbose = query.flag("verbose")?;
    let (code, text) = match (failed.is_empty(), verbose && one.is_none()) {
        (true, false) => (StatusCode::OK, "ok".to_owned()),
        (true, true) => (StatusCode::OK, format!("{text}{endpoint} check passed\n")),
        (false, _) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("{text}{endpoint} check failed\n"))
        }
    };
    let mut response = (code, text).into_response();
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain);
    Ok(response)
}

async fn as_etcd(rest: &Rest) -> Response {
    let mut reason = None;
    for name in READINESS_CHECKS {
        reason = reason.or(problem(rest, name).await);
    }
    let code = reason.map_or(StatusCode::OK, |_| StatusCode::SERVICE_UNAVAILABLE);
    let answer =
        json!({"health": reason.is_none().to_string(), "reason": reason.unwrap_or_default()});
    (code, [(CONTENT_TYPE, "application/json")], answer.to_string()).into_response()
}

/// Runs a check and returns the failure reason, if any.
pub(super) async fn problem(rest: &Rest, check: &str) -> Option<&'static str> {
    let (fails, reason) = match check {
        "caches" => (!rest.registry.cache().synced(), "watch cache not synced yet"),
        "data" => (
            rest.store.status().own_alarms().any(|kind| kind == AlarmKind::Corrupt),
            "this master's data needs repair; see `quorate status`",
        ),
        "leader" => {
            (!has_leader(&*rest.store).await, "no leader is reachable; writes are unavailable")
        }
        "shutdown" => (rest.cancel.is_cancelled(), "this master is shutting down"),
        // `ping` always passes.
        _ => (false, ""),
    };
    fails.then_some(reason)
}

#[cfg(test)]
#[path = "health_test.rs"]
mod tests;
