use serde_json::json;

use super::*;
use crate::commands::compose::testing::of_web;

#[test]
fn every_way_of_publishing_has_a_url() {
    let balancer = json!({
        "spec": {"type": "LoadBalancer", "ports": [
            {"port": 80, "targetPort": 8000}, {"port": 53, "targetPort": 53, "protocol": "UDP"}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
    let node_port =
        json!({"spec": {"type": "NodePort", "ports": [{"nodePort": 30443, "targetPort": 443}]}});
    let headless = json!({"spec": {"type": "ClusterIP", "ports": [{"port": 1}]}});
    let pod = json!({
        "spec": {"containers": [{"ports": [
            {"containerPort": 5432, "hostPort": 15432, "hostIP": "::1"}, {"containerPort": 9}]}]},
        "status": {"phase": "Running", "hostIP": "192.0.2.2"}});
    let objects = [
        of_web("Service", "a", None, balancer),
        of_web("Service", "b", None, node_port),
        of_web("Service", "c", None, headless),
        of_web("Pod", "d", None, pod),
    ];
    let urls: Vec<String> = endpoints(&objects, "web").iter().map(Endpoint::url).collect();
    let expected = [
        "udp://192.0.2.1:53",
        "http://192.0.2.1:80",
        "tcp://[::1]:15432",
        "https://192.0.2.2:30443",
    ];
    assert_eq!(urls, expected);
    assert!(endpoints(&objects, "db").is_empty());
}
