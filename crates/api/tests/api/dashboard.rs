//! Tests of the dashboard's data routes.

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::master::Master;
use crate::permissions::grant_rule;
use crate::rest::{Http, expect, expect_error};

pub async fn get_as_ann(http: &Http, path: &str) -> (StatusCode, Value) {
    http.send(http.request(Method::GET, path, &[("impersonate-user", "ann")], "")).await
}

#[tokio::test]
async fn status_needs_no_role_and_is_read_only() {
    let (_master, http) = Master::with_roles().await;
    let status = expect(200, get_as_ann(&http, "/ui/status").await);
    assert_eq!(status["members"][0]["answers"], true);
    assert_eq!(status["members"][0]["details"]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(status["elections"][0]["leader"], status["members"][0]["name"]);
    assert_eq!(status["elections"][0]["term"], status["term"]);
    expect(405, http.post("/ui/status", &json!({})).await);
}

#[tokio::test]
async fn why_route_requires_grpc_method_permission() {
    let (master, http) = Master::with_http().await;
    grant_rule(&master, "paths", json!({"nonResourceURLs": ["/ui/*"], "verbs": ["get"]})).await;
    expect_error(403, "decisions", get_as_ann(&http, "/ui/why?namespace=default&name=web").await);
    assert_eq!(get_as_ann(&http, "/ui/whatif").await.0, StatusCode::FORBIDDEN);
    let rule = json!({"apiGroups": ["quorate.dev"], "resources": ["decisions"], "verbs": ["get"]});
    grant_rule(&master, "decisions", rule).await;
    // The request passes authorization and fails validation.
    expect(400, get_as_ann(&http, "/ui/why?namespace=default").await);
}

#[tokio::test]
async fn volumes_route_requires_listing_claims() {
    let (master, http) = Master::with_roles().await;
    expect(403, get_as_ann(&http, "/ui/volumes").await);
    let resources = ["persistentvolumeclaims"];
    let rule = json!({"apiGroups": [""], "resources": resources, "verbs": ["list"]});
    grant_rule(&master, "claims", rule).await;
    let summary = expect(200, get_as_ann(&http, "/ui/volumes").await);
    assert_eq!((&summary["total"], &summary["warnings"]), (&json!(0), &json!([])));
}
