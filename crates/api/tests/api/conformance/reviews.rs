//! Tests of token and access reviews for a ServiceAccount.

use axum::http::Method;
use quorate_registry::Consistency;
use serde_json::json;

use super::{Api, assert_contains};
use crate::permissions::{role, role_binding};

const USER: &str = "system:serviceaccount:default:robot";

async fn with_account() -> Api {
    let api = Api::start().await;
    let metadata = json!({"name": "robot", "namespace": "default"});
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata});
    api.master.add(account).await;
    api
}

#[tokio::test]
async fn requested_token_passes_review() {
    let api = with_account().await;
    let path = "/api/v1/namespaces/default/serviceaccounts/robot/token";
    let issued = api.post(path, &json!({"spec": {}})).await;
    let token = issued["status"]["token"].as_str().unwrap();
    assert!(!token.is_empty());
    // The first token creates the signing key, which reviews read from the cache.
    api.master.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    let review = json!({"spec": {"token": token}});
    let review = api.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).await;
    let status = json!({"authenticated": true, "error": null, "user": {"username": USER}});
    assert_contains(&review["status"], &status);
}

#[tokio::test]
async fn access_reviews_agree_with_requests() {
    let api = with_account().await;
    check_access(&api, false).await;
    api.master.add(role("lister", "", "configmaps", "list")).await;
    let robot = json!({"kind": "ServiceAccount", "name": "robot", "namespace": "default"});
    api.master.add(role_binding("lister", robot)).await;
    check_access(&api, true).await;
}

async fn check_access(api: &Api, allowed: bool) {
    let path = "/api/v1/namespaces/default/configmaps";
    let request = api.http.request(Method::GET, path, &[("impersonate-user", USER)], "");
    let (code, body) = api.http.send(request).await;
    assert_eq!(code.as_u16(), if allowed { 200 } else { 403 }, "{body}");
    let review = json!({"spec": {
        "user": USER,
        "groups": [
            "system:authenticated", "system:serviceaccounts", "system:serviceaccounts:default",
        ],
        "resourceAttributes": {"verb": "list", "resource": "configmaps", "namespace": "default"},
    }});
    for resource in ["subjectaccessreviews", "namespaces/default/localsubjectaccessreviews"] {
        let path = format!("/apis/authorization.k8s.io/v1/{resource}");
        assert_eq!(api.post(&path, &review).await["status"]["allowed"], allowed, "{resource}");
    }
}
