//! Built-in objects other than the default RBAC policy. Each is created if it is missing, and never
//! changed afterwards.

use quorate_objects::storage;
use serde_json::{Value, json};

fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

fn priority_class(name: &str, value: i32, description: &str) -> Value {
    json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": name}, "value": value, "description": description,
    })
}

/// The objects that the control plane itself needs.
pub(super) fn required() -> Vec<Value> {
    // To make another class the default, users remove the annotation; the class stays.
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {
            "name": storage::LOCAL_CLASS, "annotations": {(storage::DEFAULT_CLASS): "true"},
        },
        "provisioner": storage::PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
    });
    vec![namespace("default"), namespace("kube-system"), class]
}

/// The objects that only manifests and add-ons refer to.
pub(super) fn optional() -> Vec<Value> {
    let reader = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role",
        "metadata": {
            "name": "extension-apiserver-authentication-reader", "namespace": "kube-system",
            "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        },
        "rules": [{
            "apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list", "watch"],
            "resourceNames": ["extension-apiserver-authentication"],
        }],
    });
    vec![
        namespace("kube-public"),
        namespace("kube-node-lease"),
        priority_class("system-cluster-critical", 2_000_000_000, "Pods that the cluster needs."),
        priority_class("system-node-critical", 2_000_001_000, "Pods that their node needs."),
        reader,
    ]
}
