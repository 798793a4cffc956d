//! Manifests as JSON text. Unless a spec has `containers`, its pods run the web image's server.

use quorate_testkit::image::WEB_IMAGE;
use serde_json::{Value, json};

/// A container of the web image that runs a script.
pub fn shell(name: &str, script: &str) -> Value {
    json!({"name": name, "image": WEB_IMAGE, "command": ["/bin/sh", "-c", script]})
}

/// A pod with the labels `pod=NAME` and `app=APP`, by default without a grace period.
pub fn pod(name: &str, app: &str, spec: Value) -> String {
    let metadata = json!({"name": name, "labels": {"pod": name, "app": app}});
    let spec = with_defaults(spec, 0);
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string()
}

/// A Deployment, StatefulSet or DaemonSet of pods with the label `app=NAME`, by default with a grace
/// period of one second.
pub fn workload(kind: &str, name: &str, mut spec: Value, pod: Value) -> String {
    let labels = json!({"app": name});
    spec["selector"] = json!({"matchLabels": labels});
    spec["template"] = json!({"metadata": {"labels": labels}, "spec": with_defaults(pod, 1)});
    let metadata = json!({"name": name});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}).to_string()
}

pub fn deployment(name: &str, replicas: usize, pod: Value) -> String {
    workload("Deployment", name, json!({"replicas": replicas}), pod)
}

pub fn service(name: &str, spec: Value) -> String {
    let metadata = json!({"name": name});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}).to_string()
}

/// A toleration that keeps a pod on an unreachable node for this long.
pub fn unreachable_for(seconds: u32) -> Value {
    let key = "node.kubernetes.io/unreachable";
    json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds})
}

fn with_defaults(mut spec: Value, grace_seconds: u32) -> Value {
    if spec["terminationGracePeriodSeconds"].is_null() {
        spec["terminationGracePeriodSeconds"] = json!(grace_seconds);
    }
    if spec["containers"].is_null() {
        spec["containers"] = json!([{"name": "web", "image": WEB_IMAGE}]);
    }
    spec
}
