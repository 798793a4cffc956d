use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::applications_test::{brief, cluster, listed, meta};
use super::ingresses::closed_port;
use super::*;

#[test]
fn an_ingress_must_name_a_port_of_its_service() {
    let judged = |port: Value, age: i64| {
        let backend = json!({"service": {"name": "web", "port": port}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let spec = json!({"rules": [{"http": {"paths": paths}}]});
        let ingresses = listed([json!({"metadata": meta("site", age), "spec": spec})]);
        let ports = json!([{"name": "http", "port": 80}, {"port": 53, "protocol": "UDP"}]);
        let services = listed([json!({"metadata": meta("web", age), "spec": {"ports": ports}})]);
        brief(&Observations { ingresses, services, ..cluster() })
    };
    assert_eq!(judged(json!({"number": 80}), 200), "");
    assert_eq!(judged(json!({"name": "http"}), 200), "");
    assert_eq!(judged(json!({"number": 8080}), 5), "");
    for port in [json!({"number": 8080}), json!({"number": 53}), json!({"name": "web"})] {
        assert_eq!(judged(port, 200), "IngressPortClosed site");
    }
}

#[test]
fn a_pod_without_a_probe_gets_time_to_start() {
    let is_closed = |probe: Value, seconds| {
        let spec = json!({"containers": [{"name": "c", "readinessProbe": probe}]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        closed_port(&Subject::cluster(), &pod, 80, Duration::from_secs(seconds)).is_some()
    };
    assert_eq!([10, 20].map(|seconds| is_closed(json!({}), seconds)), [false, true]);
    assert_eq!([100, 130].map(|seconds| is_closed(Value::Null, seconds)), [false, true]);
}
