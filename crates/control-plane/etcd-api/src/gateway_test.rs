use serde_json::Value;
use tonic::service::Routes;

use super::*;
use crate::testing::{etcd, soon};

async fn gateway() -> Gateway<axum::Router> {
    let mut routes = Routes::builder();
    etcd().await.register(&mut routes);
    GatewayLayer.layer(routes.routes().into_axum_router())
}

async fn send(gateway: &Gateway<axum::Router>, path: &str, body: &str) -> Response<Body> {
    let request = Request::post(path).body(Body::from(body.to_owned())).unwrap();
    soon(gateway.clone().oneshot(request)).await.unwrap()
}

async fn post(gateway: &Gateway<axum::Router>, path: &str, body: &str) -> (StatusCode, Value) {
    let answer = send(gateway, path, body).await;
    let code = answer.status();
    let text = soon(answer.into_body().collect()).await.unwrap().to_bytes();
    (code, serde_json::from_slice(&text).unwrap())
}

#[tokio::test]
async fn kv_json_matches_etcd_gateway() {
    let gateway = gateway().await;
    let (code, put) = post(&gateway, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#).await;
    assert_eq!((code, &put["header"]["revision"]), (StatusCode::OK, &json!("2")), "{put}");
    let (_, found) = post(&gateway, "/v3beta/kv/range", r#"{"key": "Zm9v"}"#).await;
    let kv = json!({"key": "Zm9v", "value": "YmFy", "create_revision": "2", "mod_revision": "2",
        "version": "1"});
    assert_eq!((&found["kvs"], &found["count"]), (&json!([kv]), &json!("1")));
    let swap = r#"{"compare": [{"target": "VERSION", "key": "Zm9v", "version": "1"}],
        "success": [{"requestPut": {"key": "Zm9v", "value": "YmF6"}}],
        "failure": [{"request_range": {"key": "Zm9v"}}]}"#;
    let (_, first) = post(&gateway, "/v3/kv/txn", swap).await;
    assert_eq!(
        (&first["succeeded"], first["responses"][0]["response_put"].is_object()),
        (&json!(true), true)
    );
    let (_, second) = post(&gateway, "/v3/kv/txn", swap).await;
    let now = &second["responses"][0]["response_range"]["kvs"][0]["value"];
    assert_eq!((&second["succeeded"], now), (&Value::Null, &json!("YmF6")));
}

#[tokio::test]
async fn errors_carry_http_and_grpc_codes() {
    let gateway = gateway().await;
    let (code, refused) = post(&gateway, "/v3/kv/put", "{}").await;
    let text = "etcdserver: key is not provided";
    assert_eq!(code, StatusCode::BAD_REQUEST);
    assert_eq!(refused, json!({"error": text, "message": text, "code": 3}));
    for wrong in [r#"{"kee": "Zm9v"}"#, r#"{"key": "Zm9v""#, r#"{"key": 5}"#, "[]"] {
        let (code, refused) = post(&gateway, "/v3/kv/put", wrong).await;
        assert_eq!((code, &refused["code"]), (StatusCode::BAD_REQUEST, &json!(3)), "{wrong}");
    }
    let (code, missing) = post(&gateway, "/v3/lease/revoke", r#"{"ID": "5"}"#).await;
    assert_eq!((code, &missing["code"]), (StatusCode::NOT_FOUND, &json!(5)));
    let get = Request::get("/v3/kv/range").body(Body::empty()).unwrap();
    let answer = soon(gateway.clone().oneshot(get)).await.unwrap();
    assert_eq!(answer.status(), StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(call_of("/v3/kv/nothing"), None);
}

#[tokio::test]
async fn watch_streams_one_line_per_response() {
    let gateway = gateway().await;
    let watch = r#"{"create_request": {"key": "Zm9v"}}"#;
    let mut lines = send(&gateway, "/v3/watch", watch).await.into_body().into_data_stream();
    let mut line = async || {
        let line = soon(lines.next()).await.unwrap().unwrap();
        assert_eq!(line.last(), Some(&b'\n'));
        serde_json::from_slice::<Value>(&line).unwrap()
    };
    assert_eq!(line().await["result"]["created"], json!(true));
    post(&gateway, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#).await;
    assert_eq!(line().await["result"]["events"][0]["kv"]["value"], json!("YmFy"));
    post(&gateway, "/v3/kv/deleterange", r#"{"key": "Zm9v"}"#).await;
    assert_eq!(line().await["result"]["events"][0]["type"], json!("DELETE"));
}

#[tokio::test]
async fn keepalive_request_renews_lease() {
    let gateway = gateway().await;
    post(&gateway, "/v3/lease/grant", r#"{"ID": "7", "TTL": "60"}"#).await;
    let (code, kept) = post(&gateway, "/v3/lease/keepalive", r#"{"ID": "7"}"#).await;
    assert_eq!((code, &kept["result"]["TTL"]), (StatusCode::OK, &json!("60")), "{kept}");
}

#[test]
fn routes_cover_all_grpc_methods() {
    for (path, call) in ROUTES {
        assert!(method(call).is_some(), "{path}");
    }
    let packages = ["etcdserverpb", "v3electionpb", "v3lockpb"];
    let services = DESCRIPTORS.services().filter(|s| packages.contains(&s.package_name()));
    let all = services.flat_map(|service| {
        service
            .methods()
            .map(|m| format!("/{}/{}", service.full_name(), m.name()))
            .collect::<Vec<_>>()
    });
    let without = all.filter(|call| !ROUTES.iter().any(|(_, known)| known == call));
    // etcd's gateway has no route for `Hash` either.
    assert_eq!(without.collect::<Vec<_>>(), ["/etcdserverpb.Maintenance/Hash"]);
}
