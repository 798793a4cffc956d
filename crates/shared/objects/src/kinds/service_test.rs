use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, ready, with, wrong, wrong_update};

fn service(mut spec: Value) -> Value {
    if spec["ports"].is_null() {
        spec["ports"] = json!([{"port": 80}]);
    }
    object_of(&KIND, json!({"spec": spec}))
}

#[test]
fn defaults() {
    let value = ready(service(json!({"type": "LoadBalancer", "sessionAffinity": "ClientIP"})));
    assert_eq!(value["status"], json!({"loadBalancer": {}}));
    assert_eq!(value["spec"]["allocateLoadBalancerNodePorts"], true);
    assert_eq!(value["spec"]["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"], 10_800);
    let value = ready(with(value, "/spec/sessionAffinity", json!("None")));
    assert!(value["spec"]["sessionAffinityConfig"].is_null());
    let value = ready(service(json!({"externalIPs": ["192.0.2.1"]})));
    assert_eq!(value["spec"]["externalTrafficPolicy"], "Cluster");
}

#[test]
fn ratcheted_rules() {
    let port = |name: &str, port: u16| json!({"name": name, "port": port, "nodePort": 30080});
    let timeout = json!({"clientIP": {"timeoutSeconds": 0}});
    for (spec, path) in [
        (json!({"type": "ExternalName", "externalName": "http://a"}), "externalName"),
        (json!({"internalTrafficPolicy": "local"}), "internalTrafficPolicy"),
        (json!({"externalTrafficPolicy": "Local"}), "externalTrafficPolicy"),
        (json!({"trafficDistribution": "Near"}), "trafficDistribution"),
        (json!({"loadBalancerClass": "a"}), "loadBalancerClass"),
        (json!({"ports": [{"port": 80, "appProtocol": "a b"}]}), "ports[0].appProtocol"),
        (json!({"type": "NodePort", "ports": [port("a", 1), port("b", 2)]}), "ports[1].nodePort"),
        (
            json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["192.0.2.1"]}),
            "loadBalancerSourceRanges[0]",
        ),
        (
            json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": timeout}),
            "sessionAffinityConfig.clientIP.timeoutSeconds",
        ),
    ] {
        assert_ratcheted(service(spec), &format!("spec.{path}"));
    }
    assert!(wrong(service(json!({"type": "ExternalName", "externalName": "a.org."}))).is_empty());
}

#[test]
fn a_leading_digit_is_refused_by_the_name_of_the_feature() {
    for (name, is_named) in [("1st", true), ("First", false)] {
        let errors = wrong(with(service(json!({})), "/metadata/name", json!(name)));
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert_eq!(errors[0].contains("RelaxedServiceNameValidation"), is_named, "{errors:?}");
    }
}

#[test]
fn the_load_balancer_class_is_immutable() {
    let of = |class: &str| service(json!({"type": "LoadBalancer", "loadBalancerClass": class}));
    assert_eq!(wrong_update(of("a"), of("b")).len(), 1);
    assert!(wrong_update(of("a"), service(json!({}))).is_empty());
}

#[test]
fn the_health_check_port_is_immutable() {
    let local = service(json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local"}));
    let at = |port: u16| with(local.clone(), "/spec/healthCheckNodePort", json!(port));
    assert_eq!(wrong_update(at(30001), at(30000)).len(), 1);
    assert!(wrong_update(at(30001), local.clone()).is_empty());
}

#[test]
fn ports_times_addresses_are_limited() {
    let ports: Vec<_> =
        (1..=64).map(|port| json!({"name": format!("p{port}"), "port": port})).collect();
    let with_ips = |count: u8| {
        let ips: Vec<_> = (1..=count).map(|host| format!("192.0.2.{host}")).collect();
        service(json!({"ports": ports, "externalIPs": ips}))
    };
    assert_eq!(wrong(with_ips(63)), Vec::<String>::new());
    assert_ratcheted(with_ips(64), "spec.ports");
}
