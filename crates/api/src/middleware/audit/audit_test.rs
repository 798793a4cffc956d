use std::net::TcpListener;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, ClientOptions, WriteOptions};
use quorate_objects::kinds;
use quorate_proto::v1::PushImageStart;
use quorate_registry::{Registry, RegistryOptions};
use quorate_store::MemoryStore;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{ApiOptions, Server};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

fn secret(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "default"},
        "stringData": {"password": "hunter2"},
    })
}

/// Runs `requests` against a new master and returns its audit log.
async fn audit(requests: impl AsyncFnOnce(&Client)) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let file =
        AuditFileOptions { path: path.clone(), max_bytes: 1 << 20, max_backups: 1, max_age: None };
    let (store, cancel) = (MemoryStore::new(), CancellationToken::new());
    let registry = Registry::start(store.clone(), RegistryOptions::default(), cancel.clone());
    registry.wait_synced(Duration::from_secs(20)).await.unwrap();
    Box::pin(registry.ensure_system_objects(None)).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let audit = Some(AuditLog::to_file(file).unwrap());
    let options = ApiOptions { audit, ..ApiOptions::new(listener, "test") };
    let server = tokio::spawn(Server::new(registry, store, options).run(cancel.clone()));
    requests(&Client::new(vec![url], ClientOptions::default()).unwrap()).await;
    cancel.cancel();
    server.await.unwrap().unwrap();
    std::fs::read_to_string(path).unwrap()
}

#[tokio::test]
async fn events_identify_objects_over_rest_and_grpc() {
    let log = Box::pin(audit(async |client| {
        client.create(&secret("a"), &WriteOptions::default()).await.unwrap();
        client.get(&kinds::SECRET, "default", "a").await.unwrap();
        client.get(&kinds::SECRET, "default", "x\ny").await.unwrap_err();
        client.get(&kinds::NAMESPACE, "", "default").await.unwrap();
        client.list_images("default", false).await.unwrap();
        for (method, path, body) in [
            ("POST", SECRETS, secret("b").to_string()),
            ("GET", SECRETS, String::new()),
            ("GET", "/api/v1/namespaces", String::new()),
        ] {
            let request = Request::builder().method(method).uri(path);
            let response = client.http(request.body(Bytes::from(body)).unwrap()).await.unwrap();
            assert!(response.headers().contains_key("audit-id"));
        }
    }))
    .await;
    assert!(!log.contains("hunter2"), "{log}");
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let summary =
        |it: &Value| json!([it["verb"], it["objectRef"]["name"], it["responseStatus"]["code"]]);
    let expected = json!([
        ["create", "a", 200],
        ["get", "a", 200],
        ["get", "x\ny", 404],
        ["create", "b", 201],
        ["list", null, 200],
    ]);
    assert_eq!(events.iter().map(summary).collect::<Value>(), expected, "{log}");
    for event in &events {
        assert_eq!(event["objectRef"]["resource"], "secrets");
        assert_eq!(event["objectRef"]["namespace"], "default");
        assert_eq!(event["user"]["username"], "system:admin");
        assert_eq!(event["sourceIPs"], json!(["127.0.0.1"]));
    }
}

#[tokio::test]
async fn image_events_have_name_and_outcome() {
    let log = Box::pin(audit(async |client| {
        let (namespace, name) = ("default".to_owned(), "shop:1".to_owned());
        let without_config = PushImageStart { namespace, name, ..PushImageStart::default() };
        let mut push = client.push_image(without_config).await.unwrap();
        push.events.next().await.unwrap_err();
        client.remove_image("default", "shop:2", false).await.unwrap_err();
    }))
    .await;
    let events = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let summary =
        |it: Value| json!([it["stage"], it["objectRef"]["name"], it["responseStatus"]["code"]]);
    let expected = json!([
        ["ResponseStarted", "shop:1", 200],
        ["ResponseComplete", "shop:1", 400],
        ["ResponseComplete", "shop:2", 404],
    ]);
    assert_eq!(events.map(summary).collect::<Value>(), expected, "{log}");
}
