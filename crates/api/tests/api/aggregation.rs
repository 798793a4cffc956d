//! Tests of API aggregation, against an extension server that requires the front-proxy certificate.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use k8s_openapi::ByteString;
use quorate_registry::remote::FRONT_PROXY_SECRET;
use serde_json::{Value, json};

use crate::extension_server::{ExtensionServer, Received};
use crate::master::{Master, free_address, soon};
use crate::rest::Http;

const BEES: &str = "/apis/hive.example.com/v1/namespaces/default/bees";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

fn hive(request: &Received) -> Value {
    if request.uri != "/apis/hive.example.com/v1" {
        return json!({"echo": request.body});
    }
    json!({"resources": [{
        "name": "bees", "singularName": "bee", "kind": "Bee", "namespaced": true,
        "verbs": ["create", "list"],
    }]})
}

/// A master with the Service `default/extension`, and the server behind it.
async fn start() -> (Master, ExtensionServer) {
    let master = Master::start().await;
    let identity = quorate_pki::front_proxy().unwrap();
    let server = ExtensionServer::start(Some(identity.ca.as_str()), hive).await;
    let bytes = |pem: &str| ByteString(pem.as_bytes().to_vec());
    let (namespace, name) = FRONT_PROXY_SECRET;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": namespace, "name": name},
        "data": {"tls.crt": bytes(&identity.cert), "tls.key": bytes(&identity.key)},
    });
    master.add(secret).await;
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": "default", "name": "extension"},
        "spec": {"type": "ExternalName", "externalName": "127.0.0.1"},
    });
    master.add(service).await;
    (master, server)
}

fn api_service(group: &str, port: u16, server: &ExtensionServer) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": format!("v1.{group}")},
        "spec": {
            "group": group, "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10,
            "service": {"namespace": "default", "name": "extension", "port": port},
            "caBundle": server.ca_bundle,
        },
    })
}

/// Writes the condition of the group `hive.example.com`, as the leader's controller does.
async fn mark_available(http: &Http) {
    let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.hive.example.com/status";
    let patch = json!({"status": {"conditions": [{"type": "Available", "status": "True"}]}});
    let (code, status) = http.patch(path, "application/merge-patch+json", &patch).await;
    assert_eq!(code, StatusCode::OK, "{status}");
}

#[tokio::test]
async fn request_waits_for_available_condition() {
    let (master, server) = start().await;
    master.add(api_service("hive.example.com", server.port, &server)).await;
    let http = Http::new(&master);
    let mut request = Box::pin(http.get(BEES));
    let early = tokio::time::timeout(Duration::from_millis(300), &mut request).await;
    assert!(early.is_err(), "{early:?}");
    mark_available(&Http::new(&master)).await;
    assert_eq!(soon("the response", request).await.0, StatusCode::OK);
}

#[tokio::test]
async fn proxies_authorized_requests_with_caller_identity() {
    let (master, server) = start().await;
    master.add(api_service("hive.example.com", server.port, &server)).await;
    let http = Http::new(&master);
    mark_available(&http).await;
    let path = format!("{BEES}?dryRun=All");
    let post = |group: &str| {
        let headers =
            [("impersonate-user", "ann"), ("impersonate-group", group), ("x-remote-user", "bob")];
        http.request(Method::POST, &path, &headers, r#"{"wings": 4}"#)
    };
    assert_eq!(http.send(post("visitors")).await.0, StatusCode::FORBIDDEN);
    let response = http.send(post("system:masters")).await;
    assert_eq!(response, (StatusCode::OK, json!({"echo": {"wings": 4}})));
    let mut received = server.take();
    received.retain(|request| request.method == "POST");
    let [request] = received.as_slice() else { panic!("{} requests arrived", received.len()) };
    assert_eq!(request.uri, path);
    let values = |name: &str| -> Vec<String> {
        let all = request.headers.get_all(name).iter();
        all.map(|value| value.to_str().unwrap().to_owned()).collect()
    };
    assert_eq!(values("x-remote-user"), ["ann"]);
    assert!(values("x-remote-group").iter().any(|group| group == "system:masters"));
    assert!(values("impersonate-user").is_empty());
}

#[tokio::test]
async fn redirects_do_not_reach_clients() {
    let (master, server) = start().await;
    master.add(api_service("hive.example.com", server.port, &server)).await;
    let http = Http::new(&master);
    mark_available(&http).await;
    let request = http.request(Method::GET, &format!("{BEES}/moved"), &[], "");
    let (head, status) = http.answer(request).await;
    assert_eq!(head.status, StatusCode::BAD_GATEWAY, "{status}");
    assert!(!head.headers.contains_key("location"));
}

#[tokio::test]
async fn discovery_omits_unavailable_api_service() {
    let (master, server) = start().await;
    master.add(api_service("dead.example.com", free_address().port(), &server)).await;
    master.add(api_service("hive.example.com", server.port, &server)).await;
    let http = Http::new(&master);
    let discovered = async {
        while http.get("/apis/hive.example.com").await.0 != StatusCode::OK {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon("discovery of the available group", discovered).await;
    for (accept, list) in [("application/json", "groups"), (AGGREGATED, "items")] {
        let (code, document) = http.get_as("/apis", accept).await;
        assert_eq!(code, StatusCode::OK, "{document}");
        let groups = document[list].to_string();
        assert!(groups.contains("\"apps\"") && groups.contains("hive.example.com"), "{groups}");
        assert!(!groups.contains("dead.example.com"), "{groups}");
    }
    let (code, status) = http.get("/apis/dead.example.com/v1").await;
    assert_eq!(code, StatusCode::SERVICE_UNAVAILABLE, "{status}");
    assert!(status["message"].as_str().unwrap().contains("v1.dead.example.com"), "{status}");
}
