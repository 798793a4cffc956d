//! The objects of the fleet benchmark.

use std::net::Ipv4Addr;

use quorate_objects::node_features::{self, Feature};
use serde_json::{Value, json};

use crate::control_plane::interface::{
    IMAGE, NODE_CPUS, NODE_MEMORY_MIB, NODE_PODS, POD_MEMORY_MIB, POD_MILLICPUS,
};

pub const SERVICES: &str = "/api/v1/namespaces/default/services";
pub const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
pub const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
/// A node's pods belong to one application, whose NetworkPolicy admits the pods of the next.
pub const APPS: usize = 10;
/// Any timestamp will do.
const SINCE: &str = "2026-01-01T00:00:00Z";

pub fn node_name(number: usize) -> String {
    format!("node-{number}")
}

/// The Node that an agent registers.
pub fn node(number: usize) -> Value {
    let (name, address) =
        (node_name(number), format!("127.9.{}.{}", number / 250, number % 250 + 1));
    let size = json!({
        "cpu": NODE_CPUS.to_string(), "memory": format!("{}Gi", NODE_MEMORY_MIB >> 10),
        "pods": NODE_PODS.to_string(),
    });
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {
            "capacity": size, "allocatable": size, "declaredFeatures": features(),
            "addresses": [{"type": "InternalIP", "address": address}],
        },
    })
}

/// All of an agent's, except that the masters must not ask the node about its images.
fn features() -> Option<Vec<String>> {
    let features = Feature::ALL.into_iter().filter(|feature| *feature != Feature::PushedImages);
    let mut status = Default::default();
    node_features::declare_in_status(&mut status, &Vec::from_iter(features));
    status.declared_features
}

pub fn node_status() -> Value {
    let conditions = [condition(quorate_objects::node::RUNTIME_READY)];
    json!({"conditions": conditions, "declaredFeatures": features()})
}

fn condition(name: &str) -> Value {
    json!({"type": name, "status": "True", "lastTransitionTime": SINCE})
}

/// The name of a Service and of its EndpointSlice.
pub fn service_name(number: usize) -> String {
    format!("service-{number}")
}

pub fn service(number: usize) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": service_name(number)}, "spec": {"ports": [{"port": 80}]},
    })
}

pub fn slice(number: usize) -> Value {
    let name = service_name(number);
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints(0),
    })
}

/// Three endpoints, one of which depends on `version`.
pub fn endpoints(version: usize) -> Value {
    let endpoint = |host: usize| json!({"addresses": [format!("192.0.2.{host}")]});
    [1, 2, 3 + version].into_iter().map(endpoint).collect()
}

fn labels(app: usize) -> Value {
    json!({"app": format!("app-{}", app % APPS)})
}

pub fn policy(app: usize) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": format!("app-{app}")},
        "spec": {
            "podSelector": {"matchLabels": labels(app)},
            "ingress": [{"from": [{"podSelector": {"matchLabels": labels(app + 1)}}]}],
        },
    })
}

pub fn pod(number: usize, node: usize) -> Value {
    let requests =
        json!({"cpu": format!("{POD_MILLICPUS}m"), "memory": format!("{POD_MEMORY_MIB}Mi")});
    let container = json!({"name": "main", "image": IMAGE, "resources": {"requests": requests}});
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("pod-{number}"), "labels": labels(node)},
        "spec": {"nodeName": node_name(node), "containers": [container]},
    })
}

/// The status of a running pod.
pub fn running(address: Ipv4Addr) -> Value {
    let conditions =
        ["PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"].map(condition);
    let id = format!("{:064x}", address.to_bits());
    json!({
        "phase": "Running", "startTime": SINCE, "conditions": conditions,
        "podIP": address, "podIPs": [{"ip": address}],
        "containerStatuses": [{
            "name": "main", "image": IMAGE, "imageID": format!("sha256:{id}"),
            "containerID": format!("docker://{id}"), "ready": true, "started": true,
            "restartCount": 0, "state": {"running": {"startedAt": SINCE}},
        }],
    })
}
