#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use quorate_objects::kinds;
use quorate_registry::DeleteOptions;
use serde_json::{Value, json};

use super::{ApiAccess, subsets};
use crate::fake::{Cluster, options, secret_token};
use crate::{ControllerManager, LeaderOptions};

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
    let urls = Arc::new(urls);
    let ca_certificate = Arc::new(|| "PEM".to_owned());
    let api = ApiAccess { ca_certificate, urls, token: secret_token() };
    let options = LeaderOptions { api: Some(api), ..options() };
    let leader = ControllerManager::start(cluster.registry.clone(), cluster.term(), options);
    (cluster, leader)
}

#[tokio::test]
async fn publishes_root_ca_and_kubernetes_service() {
    let (cluster, leader) = start().await;
    let cache = cluster.registry.cache();
    let until = async |what: &str, is: &dyn Fn() -> bool| {
        for _ in 0..1000 {
            if is() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("never: {what}");
    };
    let data = |namespace: &str| {
        let object = cache.get(&kinds::CONFIG_MAP, namespace, "kube-root-ca.crt")?;
        object.typed::<ConfigMap>().unwrap().data.as_ref()?.get("ca.crt").cloned()
    };
    until("certificates", &|| {
        ["default", "kube-system"].iter().all(|ns| data(ns).as_deref() == Some("PEM"))
    })
    .await;
    until("the front proxy's own CA", &|| {
        let name = "extension-apiserver-authentication";
        cache.get(&kinds::CONFIG_MAP, "kube-system", name).is_some_and(|object| {
            let data = &object.value()["data"];
            let proxy = data["requestheader-client-ca-file"].as_str().unwrap();
            data["client-ca-file"] == "PEM" && proxy.starts_with("-----BEGIN CERTIFICATE")
        })
    })
    .await;
    until("the service", &|| {
        let service = cache.get(&kinds::SERVICE, "default", "kubernetes");
        let service = service.and_then(|object| object.typed::<Service>().ok());
        let address = service.and_then(|service| service.spec.clone()?.cluster_ip);
        address.as_deref() == Some("10.208.0.1")
    })
    .await;
    until("slices", &|| {
        let slices = cache.list(&kinds::ENDPOINT_SLICE, Some("default"));
        let slices = slices.iter().filter_map(|one| one.typed::<EndpointSlice>().ok());
        let ports = slices.filter_map(|one| one.ports.as_ref()?.first()?.port);
        let mut ports: Vec<i32> = ports.collect();
        ports.sort_unstable();
        ports == [7001, 7002]
    })
    .await;
    // A deleted ConfigMap is recreated, and a new namespace gets one.
    let now = DeleteOptions::default();
    cluster.registry.delete(&kinds::CONFIG_MAP, "default", "kube-root-ca.crt", &now).await.unwrap();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "late"}});
    cluster.create(namespace).await;
    until("certificates", &|| {
        ["default", "late"].iter().all(|ns| data(ns).as_deref() == Some("PEM"))
    })
    .await;
    leader.stop().await.unwrap();
}

#[tokio::test]
async fn restores_modified_root_ca() {
    let (cluster, leader) = start().await;
    let (kind, name) = (&kinds::CONFIG_MAP, "kube-root-ca.crt");
    let intact = |c: &Cluster| c.get(kind, name).is_some_and(|map| map["data"]["ca.crt"] == "PEM");
    cluster.until("it is published", intact).await;
    cluster.change(kind, name, |map| map["data"]["ca.crt"] = json!("")).await;
    cluster.settle().await;
    cluster.until("it is restored", intact).await;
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
