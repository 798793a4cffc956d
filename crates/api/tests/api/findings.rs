//! Tests of the verdict by gRPC, REST and as a metric.

use quorate_proto::v1;
use serde_json::json;

use crate::dashboard::get_as_ann;
use crate::master::Master;
use crate::permissions::grant_rule;
use crate::rest::expect;

#[tokio::test]
async fn a_refresh_shows_a_write_and_only_readers_learn_its_subject() {
    let (master, http) = Master::with_http().await;
    let client = master.client();
    let refresh = || Box::pin(client.verdict(v1::VerdictRequest { refresh: true }));
    assert!(refresh().await.unwrap().quorum);
    master.add(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "vault"}})).await;
    let verdict = refresh().await.unwrap();
    let is_named = |it: &v1::Finding| it.code == "NodeNotReady" && it.name == "vault";
    assert!(verdict.findings.iter().any(is_named), "{verdict:?}");
    assert_eq!(get_as_ann(&http, "/findings").await.1["health"], "degraded");

    let names_it = async |path: &str| {
        let text = get_as_ann(&http, path).await.1.to_string();
        assert!(text.contains("NodeNotReady"), "{path}: {text}");
        text.contains("vault")
    };
    grant_rule(&master, "own", json!({"nonResourceURLs": ["/metrics"], "verbs": ["get"]})).await;
    assert!(!names_it("/metrics").await);
    grant_rule(&master, "all", json!({"nonResourceURLs": ["/metrics/*"], "verbs": ["get"]})).await;
    assert!(names_it("/metrics").await);
    assert!(!names_it("/findings?refresh=true").await);
    let rule = json!({"apiGroups": [""], "resources": ["nodes"], "verbs": ["list"]});
    grant_rule(&master, "nodes", rule).await;
    assert!(names_it("/findings").await);
}

#[tokio::test]
async fn a_bad_parameter_is_named() {
    let (_master, http) = Master::with_http().await;
    assert!(http.get("/findings/history?sinceSeconds=60").await.1["entries"].is_array());
    for (path, name) in [("/findings", "refresh"), ("/findings/history", "sinceSeconds")] {
        let refusal = expect(400, http.get(&format!("{path}?{name}=-1")).await);
        assert!(refusal["message"].as_str().unwrap().starts_with(name), "{refusal}");
    }
}
