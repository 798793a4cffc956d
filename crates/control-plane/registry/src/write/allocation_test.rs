//! Tests of ClusterIP and NodePort allocation across Service updates.

use quorate_objects::kinds;
use serde_json::{Value, json};

use crate::testing::fixture;
use crate::{PatchKind, Registry, RegistryError, Subresource, WriteOptions};

fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": "default"}, "spec": spec})
}

/// Patches the Service `web`, and returns its new spec.
async fn patch(registry: &Registry, spec: Value) -> Result<Value, RegistryError> {
    let body = json!({"spec": spec}).to_string();
    let (kind, how, main) = (&kinds::SERVICE, PatchKind::Strategic, Subresource::Main);
    let options = WriteOptions::default();
    let patch = registry.patch(kind, "default", "web", how, body.as_bytes(), main, &options);
    Ok(patch.await?.value()["spec"].clone())
}

#[tokio::test]
async fn type_change_releases_unused_allocations() {
    let f = fixture().await;
    let create = async |name: &str, spec: Value| {
        f.create(service(name, spec)).await.unwrap().value()["spec"].clone()
    };
    let exposed = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]});
    let address = create("web", exposed.clone()).await["clusterIP"].clone();
    let inner = patch(&f.registry, json!({"type": "ClusterIP"})).await.unwrap();
    assert_eq!(inner["ports"][0].get("nodePort"), None);
    assert_eq!((&inner["clusterIP"], inner.get("externalTrafficPolicy")), (&address, None));
    create("other", exposed).await;
    let elsewhere = json!({"type": "ExternalName", "externalName": "example.org"});
    let external = patch(&f.registry, elsewhere).await.unwrap();
    assert_eq!((external.get("clusterIP"), external.get("clusterIPs")), (None, None));
    create("heir", json!({"clusterIP": address, "ports": [{"port": 80}]})).await;
    // Explicitly setting a field that the type does not use is an error.
    let error = patch(&f.registry, json!({"clusterIP": address})).await.unwrap_err();
    assert_eq!(error.fields()[0].path, "spec.clusterIPs", "{error}");
    let wrong = json!({"type": "ClusterIP", "ports": [{"port": 80, "nodePort": 30081}]});
    let error = patch(&f.registry, wrong).await.unwrap_err();
    assert_eq!(error.fields()[0].path, "spec.ports[0].nodePort", "{error}");
}

#[tokio::test]
async fn updates_preserve_node_ports() {
    let f = fixture().await;
    let with = |ports: Value| service("web", json!({"type": "NodePort", "ports": ports}));
    let numbers = |service: Value| {
        let ports = service["spec"]["ports"].as_array().unwrap().clone();
        ports.iter().map(|port| port["nodePort"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    let update = async |ports: Value| numbers(f.update(with(ports)).await.unwrap().value());
    let first = json!([{"name": "a", "port": 80, "nodePort": 30001},
        {"name": "b", "port": 81, "nodePort": 30002}]);
    f.create(with(first)).await.unwrap();
    let b = json!({"name": "b", "port": 81});
    assert_eq!(update(json!([{"name": "a", "port": 8080}, b])).await, [30001, 30002]);
    let swapped = json!([{"name": "a", "port": 81}, {"name": "b", "port": 8080}]);
    assert_eq!(update(swapped).await, [30001, 30002]);
    let renamed = json!([{"name": "c", "port": 81}, {"name": "b", "port": 8080}]);
    assert_eq!(update(renamed).await, [30001, 30002]);
    let given_away =
        json!([{"name": "c", "port": 81}, {"name": "b", "port": 8080, "nodePort": 30001}]);
    let now = update(given_away).await;
    assert!(now[0] != 30001 && now[1] == 30001, "{now:?}");
}

#[tokio::test]
async fn local_load_balancer_allocates_health_check_port() {
    let f = fixture().await;
    let local =
        json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]});
    let made = f.create(service("web", local.clone())).await.unwrap().value();
    let port = made["spec"]["healthCheckNodePort"].clone();
    assert!(port.is_u64() && port != made["spec"]["ports"][0]["nodePort"], "{made}");
    let replaced = f.update(service("web", local)).await.unwrap().value();
    assert_eq!(replaced["spec"]["healthCheckNodePort"], port);
    let other =
        service("other", json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}));
    assert!(f.create(other.clone()).await.is_err());
    for wrong in [
        json!({"healthCheckNodePort": 80}),
        json!({"healthCheckNodePort": -1}),
        json!({"healthCheckNodePort": made["spec"]["ports"][0]["nodePort"]}),
        json!({"healthCheckNodePort": 80, "externalTrafficPolicy": "Cluster"}),
    ] {
        let error = patch(&f.registry, wrong).await.unwrap_err();
        assert_eq!(error.fields()[0].path, "spec.healthCheckNodePort", "{error}");
    }
    let cluster = patch(&f.registry, json!({"externalTrafficPolicy": "Cluster"})).await.unwrap();
    assert_eq!(cluster.get("healthCheckNodePort"), None);
    f.create(other).await.unwrap();
}

#[tokio::test]
async fn type_change_clears_load_balancer_settings() {
    let f = fixture().await;
    let spec = json!({
        "type": "LoadBalancer", "loadBalancerClass": "a", "allocateLoadBalancerNodePorts": false,
        "externalIPs": ["192.0.2.1"], "ports": [{"port": 80}],
    });
    let made = f.create(service("web", spec)).await.unwrap();
    assert_eq!(made.value()["spec"]["ports"][0].get("nodePort"), None);
    assert_eq!(made.value()["status"], json!({"loadBalancer": {}}));
    let inner = patch(&f.registry, json!({"type": "ClusterIP"})).await.unwrap();
    assert_eq!(inner.get("loadBalancerClass"), None);
    assert_eq!(inner["externalTrafficPolicy"], "Cluster", "it has external IPs");
}
