//! Tests of CertificateSigningRequests and their `approval` and `status` subresources.

use axum::http::StatusCode;
use k8s_openapi::ByteString;
use quorate_pki::CertificateAuthority;
use serde_json::{Value, json};

use crate::master::Master;
use crate::rest::{Http, expect};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

fn base64(pem: &str) -> Value {
    json!(ByteString(pem.into()))
}

fn request(pem: &str) -> Value {
    json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "a"},
        "spec": {"request": base64(pem), "signerName": "example.com/a", "usages": ["server auth"]},
    })
}

async fn patch(http: &Http, subresource: &str, patch: Value) -> (StatusCode, Value) {
    http.merge(&format!("{REQUESTS}/a{subresource}"), &patch).await
}

#[tokio::test]
async fn a_third_party_approves_and_signs_through_subresources() {
    const INVALID: StatusCode = StatusCode::UNPROCESSABLE_ENTITY;
    let (_master, http) = Master::with_http().await;
    assert_eq!(http.post(REQUESTS, &request("not PEM")).await.0, INVALID);
    let valid = request(&quorate_pki::request().unwrap().1);
    let created = expect(201, http.post(REQUESTS, &valid).await);
    let (_, list) =
        http.get(&format!("{REQUESTS}?fieldSelector=spec.signerName%3Dexample.com/a")).await;
    assert_eq!(list["items"][0]["spec"]["username"], "system:admin");
    let (_, kept) = patch(&http, "", json!({"spec": {"username": "other"}})).await;
    assert_eq!(kept["spec"], created["spec"]);
    assert_eq!(patch(&http, "", json!({"spec": {"usages": ["any"]}})).await.0, INVALID);

    let certificate = base64(CertificateAuthority::new().unwrap().certificate());
    let both = json!({
        "metadata": {"annotations": {"patched": "true"}},
        "status": {"conditions": [{"type": "Approved", "status": "True"}], "certificate": certificate},
    });
    let approving = json!({"status": {"conditions": both["status"]["conditions"]}});
    assert_eq!(patch(&http, "/status", approving).await.1["status"], json!({}));
    let (_, approved) = patch(&http, "/approval", both.clone()).await;
    assert!(approved["status"]["conditions"][0]["lastUpdateTime"].is_string(), "{approved}");
    assert!(approved["status"]["certificate"].is_null());
    assert_eq!(approved["metadata"]["annotations"]["patched"], "true");
    assert_eq!(http.get(&format!("{REQUESTS}/a/approval")).await.1["status"], approved["status"]);
    assert_eq!(patch(&http, "/approval", json!({"status": {"conditions": []}})).await.0, INVALID);

    let garbage = json!({"status": {"certificate": base64("not PEM")}});
    assert_eq!(patch(&http, "/status", garbage).await.0, INVALID);
    assert_eq!(patch(&http, "/status", both).await.1["status"]["certificate"], certificate);
    assert_eq!(patch(&http, "/status", json!({"status": {"certificate": null}})).await.0, INVALID);
}
