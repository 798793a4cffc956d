//! Endpoints and EndpointSlices from creation to deletion, with the full controller manager.

use std::collections::HashMap;
use std::time::Instant;

use quorate_objects::kinds;
use serde_json::{Value, json};

use super::SERVICE_NAME;
use crate::fake::{Cluster, WAIT_TIMEOUT, deployment};
use crate::manager::ControllerManager;

/// Starts the controllers, and creates the Service `web`.
async fn with_service(spec: Value) -> (Cluster, ControllerManager) {
    let (cluster, leader) = Cluster::running(0).await;
    cluster.add(&kinds::SERVICE, "web", json!({"spec": spec})).await;
    (cluster, leader)
}

/// The port numbers and the addresses of each slice of `web`.
fn slices(cluster: &Cluster) -> Value {
    let each = |list: &Value, field: &str| -> Value {
        list.as_array().into_iter().flatten().map(|one| one[field].clone()).collect()
    };
    let all = cluster.list(&kinds::ENDPOINT_SLICE);
    let own = all.iter().filter(|one| one["metadata"]["labels"][SERVICE_NAME] == "web");
    own.map(|one| json!([each(&one["ports"], "port"), each(&one["endpoints"], "addresses")]))
        .collect()
}

#[tokio::test]
async fn empty_endpoints_come_and_go_with_service() {
    let spec = json!({"selector": {"app": "none"}, "ports": [{"port": 80}]});
    let (cluster, leader) = with_service(spec).await;
    let endpoints = |c: &Cluster| c.get(&kinds::ENDPOINTS, "web");
    cluster.until("both exist", |c| endpoints(c).is_some() && slices(c) == json!([[[], []]])).await;
    assert!(endpoints(&cluster).unwrap()["subsets"][0].is_null());
    cluster.remove(&kinds::SERVICE, "web").await;
    cluster.until("both are gone", |c| endpoints(c).is_none() && slices(c) == json!([])).await;
    leader.stop().await.unwrap();
}

#[tokio::test]
async fn mirror_follows_create_update_and_delete() {
    let (cluster, leader) = with_service(json!({"ports": [{"name": "http", "port": 80}]})).await;
    let subsets = |ip: &str| json!([{"addresses": [{"ip": ip}], "ports": [{"port": 80}]}]);
    cluster.add(&kinds::ENDPOINTS, "web", json!({"subsets": subsets("10.1.2.3")})).await;
    cluster.until("it is mirrored", |c| slices(c) == json!([[[80], [["10.1.2.3"]]]])).await;
    cluster.change(&kinds::ENDPOINTS, "web", |value| value["subsets"] = subsets("10.2.3.4")).await;
    cluster.until("the slice follows", |c| slices(c) == json!([[[80], [["10.2.3.4"]]]])).await;
    cluster.remove(&kinds::ENDPOINTS, "web").await;
    cluster.until("the slice is gone", |c| slices(c) == json!([])).await;
    leader.stop().await.unwrap();
}

#[tokio::test]
async fn endpoints_and_slices_follow_service_labels() {
    let spec = json!({"selector": {"app": "none"}, "ports": [{"port": 80}]});
    let (cluster, leader) = with_service(spec).await;
    cluster.until("it is reconciled", |c| c.get(&kinds::ENDPOINTS, "web").is_some()).await;
    let label = |value: &mut Value| value["metadata"]["labels"] = json!({"a": "b"});
    cluster.change(&kinds::SERVICE, "web", label).await;
    let has_label = |one: &Value| one["metadata"]["labels"]["a"] == "b";
    for kind in [&kinds::ENDPOINTS, &kinds::ENDPOINT_SLICE] {
        cluster.until("it has the label", |c| c.list(kind).iter().any(has_label)).await;
    }
    leader.stop().await.unwrap();
}

/// The nodes of the ready endpoints, sorted.
fn ready_nodes(cluster: &Cluster) -> Vec<String> {
    let all = cluster.list(&kinds::ENDPOINT_SLICE);
    let endpoints = all.iter().filter_map(|one| one["endpoints"].as_array()).flatten();
    let ready = endpoints.filter(|one| one["conditions"]["ready"] == true);
    let mut nodes: Vec<String> =
        ready.filter_map(|one| one["nodeName"].as_str().map(str::to_owned)).collect();
    nodes.sort();
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mass_outage_keeps_only_nodes_that_answer_probes() {
    let spec = json!({"selector": {"tier": "web"}, "ports": [{"port": 80}]});
    let (cluster, leader) = with_service(spec).await;
    for name in ["n1", "n2", "n3", "n4"] {
        cluster.add_node(name).await;
        let mut one = deployment(name, 1, "a");
        one["spec"]["template"]["metadata"]["labels"]["tier"] = json!("web");
        one["spec"]["template"]["spec"]["nodeName"] = json!(name);
        cluster.create(one).await;
    }
    cluster.until("all serve", |c| ready_nodes(c).len() == 4).await;
    let results = HashMap::from([("n2".to_owned(), true), ("n3".to_owned(), false)]);
    // Dated ahead, so that the report does not expire.
    cluster.registry.heartbeats().probes.record("n1", results, Instant::now() + WAIT_TIMEOUT);
    cluster.silence(&["n2", "n3", "n4"], true);
    cluster.until("the dead ones have left", |c| ready_nodes(c) == ["n1", "n2"]).await;
    cluster.silence(&["n2", "n3", "n4"], false);
    cluster.until("all serve again", |c| ready_nodes(c).len() == 4).await;
    leader.stop().await.unwrap();
}
