use serde_json::json;

use super::*;
use crate::testing::of_web;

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

#[test]
fn the_pods_node_comes_first_and_a_taken_port_is_left_out() {
    let ingress = ["192.0.2.1", "192.0.2.2", "192.0.2.3"].map(|ip| json!({"ip": ip}));
    let balancer = json!({
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80, "targetPort": 80}]},
        "status": {"loadBalancer": {"ingress": ingress}}});
    let objects = [of_web("Service", "web", None, balancer)];
    let pod = of_web("Pod", "a", None, json!({"status": {"hostIP": "192.0.2.2"}}));
    let hosts = |message: &str| -> Vec<String> {
        let condition = json!({"type": "ServicesServed", "status": "False", "message": message});
        let nodes = [of_web("Node", "n2", None, json!({"status": {"conditions": [condition]}}))];
        let found = reachable(&objects, "web", &[&pod], &unserved(&nodes, &objects));
        found.into_iter().map(|one| one.host).collect()
    };
    let other = "192.0.2.2:8080/tcp of Service app/web is not served: taken";
    assert_eq!(hosts(other), ["192.0.2.2", "192.0.2.1", "192.0.2.3"]);
    let own = format!("{other}; 192.0.2.2:80/tcp of Service app/web is not served: taken");
    assert_eq!(hosts(&own), ["192.0.2.1", "192.0.2.3"]);
    let proxy = "failed to listen on 192.0.2.2:80 for service app/web: Address already in use";
    assert_eq!(hosts(proxy), ["192.0.2.1", "192.0.2.3"]);
    assert_eq!(hosts("192.0.2.2:80/udp of Service app/web is not served: taken").len(), 3);
}
