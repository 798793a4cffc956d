//! Tests of the dashboard's data routes.

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::master::Master;
use crate::permissions::grant_rule;
use crate::rest::Http;

pub async fn get_as_ann(http: &Http, path: &str) -> (StatusCode, Value) {
    http.send(http.request(Method::GET, path, &[("impersonate-user", "ann")], "")).await
}

#[tokio::test]
async fn status_needs_no_role_and_is_read_only() {
    let master = Master::start().await;
    master.registry.ensure_system_roles(None).await.unwrap();
    let http = Http::new(&master);
    let (code, status) = get_as_ann(&http, "/ui/status").await;
    assert_eq!(code, StatusCode::OK, "{status}");
    assert_eq!(status["members"][0]["answers"], true);
    assert_eq!(status["members"][0]["details"]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(status["elections"][0]["leader"], status["members"][0]["name"]);
    assert_eq!(status["elections"][0]["term"], status["term"]);
    let (code, _) = http.call(Method::POST, "/ui/status", &json!({})).await;
    assert_eq!(code, StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test]
async fn why_route_requires_grpc_method_permission() {
    let (master, http) = Master::with_http().await;
    grant_rule(&master, "paths", json!({"nonResourceURLs": ["/ui/*"], "verbs": ["get"]})).await;
    let (code, refusal) = get_as_ann(&http, "/ui/why?namespace=default&name=web").await;
    assert_eq!(code, StatusCode::FORBIDDEN);
    assert!(refusal["message"].as_str().unwrap().contains("decisions"), "{refusal}");
    assert_eq!(get_as_ann(&http, "/ui/whatif").await.0, StatusCode::FORBIDDEN);
    let rule = json!({"apiGroups": ["quorate.dev"], "resources": ["decisions"], "verbs": ["get"]});
    grant_rule(&master, "decisions", rule).await;
    // The request passes authorization and fails validation.
    let (code, refusal) = get_as_ann(&http, "/ui/why?namespace=default").await;
    assert_eq!(code, StatusCode::BAD_REQUEST, "{refusal}");
}

#[tokio::test]
async fn volumes_route_requires_listing_claims() {
    let master = Master::start().await;
    master.registry.ensure_system_roles(None).await.unwrap();
    let http = Http::new(&master);
    let (code, refusal) = get_as_ann(&http, "/ui/volumes").await;
    assert_eq!(code, StatusCode::FORBIDDEN, "{refusal}");
    let resources = ["persistentvolumeclaims"];
    let rule = json!({"apiGroups": [""], "resources": resources, "verbs": ["list"]});
    grant_rule(&master, "claims", rule).await;
    let (code, summary) = get_as_ann(&http, "/ui/volumes").await;
    assert_eq!(code, StatusCode::OK, "{summary}");
    assert_eq!((&summary["total"], &summary["warnings"]), (&json!(0), &json!([])));
}
