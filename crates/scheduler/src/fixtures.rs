//! Test fixtures: Node and Pod objects.
#![allow(clippy::unwrap_used)]

use k8s_openapi::api::core::v1::{Node, Pod};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::decide::{Outcome, Policy, decide};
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

/// The pod, bound to a node.
pub fn on(node: &str, mut pod: Value) -> Value {
    pod["spec"]["nodeName"] = json!(node);
    pod
}

/// A pod without requests, labelled `app=APP`.
pub fn of_app(name: &str, app: &str) -> Value {
    let mut value = pod(name, "0", "0");
    value["metadata"]["labels"] = json!({"app": app});
    value
}

/// The pod, controlled by the ReplicaSet with this UID.
pub fn owned_by(uid: &str, mut pod: Value) -> Value {
    pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "name": "r", "uid": uid, "controller": true}]);
    pod
}

/// A pod that requests one CPU and mounts these PVCs.
pub fn with_claims(name: &str, claims: &[&str]) -> Value {
    let mut value = pod(name, "1", "0");
    let volume =
        |claim: &&str| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}});
    value["spec"]["volumes"] = claims.iter().map(volume).collect();
    value
}

pub fn with_nodes(nodes: impl IntoIterator<Item = Value>) -> ClusterSnapshot {
    let mut snapshot = ClusterSnapshot::new();
    for node in nodes {
        snapshot.set_node(&as_node(&node));
    }
    snapshot
}

/// A snapshot with these nodes, of 4 CPUs and 4 GiB each, and these pods.
pub fn cluster(nodes: &[&str], pods: &[Value]) -> ClusterSnapshot {
    let mut snapshot = with_nodes(nodes.iter().map(|name| node(name, "4", "4Gi")));
    for pod in pods {
        snapshot.set_pod(&as_pod(pod));
    }
    snapshot
}

/// The node that the default policy chooses, or why there is none.
pub fn outcome(snapshot: &mut ClusterSnapshot, pod: &Pod) -> String {
    match decide(snapshot, &Policy::default(), pod).outcome {
        Outcome::Node(node) => node,
        Outcome::Unschedulable(why) => why.to_string(),
    }
}

pub fn read<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

pub fn as_node(value: &Value) -> Node {
    read(value)
}

pub fn as_pod(value: &Value) -> Pod {
    read(value)
}
