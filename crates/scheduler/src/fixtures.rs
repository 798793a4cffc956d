//! Test fixtures: Node and Pod objects.
#![allow(clippy::unwrap_used)]

use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

use crate::snapshot::ClusterSnapshot;

/// A ready node with this allocatable CPU and memory.
pub fn node(name: &str, cpu: &str, memory: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "spec": {},
        "status": {
            "allocatable": {"cpu": cpu, "memory": memory, "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    })
}

/// An unbound pod with these requests.
pub fn pod(name: &str, cpu: &str, memory: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "uid": format!("uid-{name}")},
        "spec": {"containers": [{
            "name": "c",
            "image": "i",
            "resources": {"requests": {"cpu": cpu, "memory": memory}},
        }]},
    })
}

/// A snapshot with these nodes, of 4 CPUs and 4 GiB each, and these pods.
pub fn cluster(nodes: &[&str], pods: &[Value]) -> ClusterSnapshot {
    let mut snapshot = ClusterSnapshot::new();
    for name in nodes {
        snapshot.set_node(&as_node(&node(name, "4", "4Gi")));
    }
    for pod in pods {
        snapshot.set_pod(&as_pod(pod));
    }
    snapshot
}

pub fn as_node(value: &Value) -> Node {
    serde_json::from_value(value.clone()).unwrap()
}

pub fn as_pod(value: &Value) -> Pod {
    serde_json::from_value(value.clone()).unwrap()
}
