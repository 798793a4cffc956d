use quorate_objects::kinds;
use serde_json::{Value, json};

use super::subsets;
use crate::ControllerManager;
use crate::fake::{Cluster, options_with_api};

fn urls() -> Vec<String> {
    ["https://10.0.0.1:7001", "https://10.0.0.2:7001", "https://10.0.0.2:7002/", "https://host:1"]
        .map(str::to_owned)
        .to_vec()
}

#[test]
fn masters_are_grouped_by_port() {
    let found: Vec<(i32, usize)> = subsets(&urls())
        .into_iter()
        .map(|one| (one.ports.unwrap()[0].port, one.addresses.unwrap().len()))
        .collect();
    assert_eq!(found, [(7001, 2), (7002, 1)]);
}

async fn start() -> (Cluster, ControllerManager) {
    let cluster = Cluster::new(0).await;
    let leader = cluster.lead_with(options_with_api(urls));
    (cluster, leader)
}

#[tokio::test]
async fn publishes_root_ca_and_kubernetes_service() {
    let (cluster, leader) = start().await;
    let cache = cluster.registry.cache();
    let has_ca = |namespace: &str| {
        let map = cache.get(&kinds::CONFIG_MAP, namespace, "kube-root-ca.crt");
        map.is_some_and(|map| map.value()["data"]["ca.crt"] == "PEM")
    };
    cluster.until("certificates", |_| ["default", "kube-system"].into_iter().all(has_ca)).await;
    let front_proxy =
        || cache.get(&kinds::CONFIG_MAP, "kube-system", "extension-apiserver-authentication");
    cluster.until("the front proxy's own CA", |_| front_proxy().is_some()).await;
    let data = &front_proxy().unwrap().value()["data"];
    let proxy = data["requestheader-client-ca-file"].as_str().unwrap();
    assert!(data["client-ca-file"] == "PEM" && proxy.starts_with("-----BEGIN CERTIFICATE"));
    let service = || cluster.get(&kinds::SERVICE, "kubernetes").unwrap_or_default();
    cluster.until("the service", |_| service()["spec"]["clusterIP"] == "10.208.0.1").await;
    // A modified or deleted ConfigMap is restored, and a new namespace gets one.
    let (kind, name) = (&kinds::CONFIG_MAP, "kube-root-ca.crt");
    cluster.change(kind, name, |map| map["data"]["ca.crt"] = json!("")).await;
    cluster.until("it is restored", |_| has_ca("default")).await;
    cluster.remove(kind, name).await;
    cluster.add(&kinds::NAMESPACE, "late", json!({})).await;
    cluster.until("certificates", |_| ["default", "late"].into_iter().all(has_ca)).await;
    leader.stop().await.unwrap();
}

#[tokio::test]
async fn kubernetes_service_has_the_labels_that_monitors_select() {
    let (cluster, leader) = start().await;
    let labels = |c: &Cluster| {
        c.get(&kinds::SERVICE, "kubernetes").unwrap_or_default()["metadata"]["labels"].take()
    };
    let mut expected = json!({"component": "apiserver", "provider": "kubernetes"});
    cluster.until("the labels", |c| labels(c) == expected).await;
    // Earlier releases set none, and users may have added their own.
    let replace = |service: &mut Value| service["metadata"]["labels"] = json!({"team": "ops"});
    cluster.change(&kinds::SERVICE, "kubernetes", replace).await;
    expected["team"] = json!("ops");
    cluster.until("they are added", |c| labels(c) == expected).await;
    leader.stop().await.unwrap();
}

/// The sorted `IP:PORT` pairs of subsets or slices. `ip` points into each item of their `list`.
fn targets(groups: &[Value], list: &str, ip: &str) -> Vec<String> {
    let mut all = Vec::new();
    for group in groups {
        for item in group[list].as_array().unwrap() {
            let ip = item.pointer(ip).unwrap().as_str().unwrap();
            let ports = group["ports"].as_array().unwrap();
            all.extend(ports.iter().map(|port| format!("{ip}:{}", port["port"])));
        }
    }
    all.sort();
    all
}

#[tokio::test]
async fn kubernetes_endpoints_and_slices_agree() {
    let (cluster, leader) = start().await;
    let masters = ["10.0.0.1:7001", "10.0.0.2:7001", "10.0.0.2:7002"];
    let listed = |c: &Cluster| {
        let mut slices = c.list(&kinds::ENDPOINT_SLICE);
        slices.retain(|one| one["metadata"]["labels"][crate::SERVICE_NAME] == "kubernetes");
        targets(&slices, "endpoints", "/addresses/0") == masters
    };
    cluster.until("the slices list the masters", listed).await;
    assert!(cluster.get(&kinds::ENDPOINT_SLICE, "kubernetes").is_some());
    let endpoints = cluster.get(&kinds::ENDPOINTS, "kubernetes").unwrap();
    assert_eq!(targets(endpoints["subsets"].as_array().unwrap(), "addresses", "/ip"), masters);
    leader.stop().await.unwrap();
}
