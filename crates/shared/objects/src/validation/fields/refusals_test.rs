use serde_json::{Value, json};

use crate::kinds_test::{ready, with, wrong, wrong_update};

const NONE: [&str; 0] = [];

fn service(field: &str, value: Value) -> Value {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default"},
        "spec": {"ports": [{"port": 80}]},
    });
    with(service, &format!("/spec/{field}"), value)
}

fn pod_spec() -> Value {
    let ports = json!([{"containerPort": 9, "hostPort": 99, "protocol": "SCTP"}]);
    json!({"containers": [{"name": "c", "image": "web:1", "ports": ports}]})
}

#[test]
fn sctp_and_ipv6_are_rejected_in_services_unless_already_stored() {
    for (field, value, path) in [
        ("ports", json!([{"port": 80, "protocol": "SCTP"}]), "ports[0].protocol"),
        ("ipFamilyPolicy", json!("RequireDualStack"), "ipFamilyPolicy"),
        ("ipFamilies", json!(["IPv4", "IPv6"]), "ipFamilies[1]"),
        ("clusterIP", json!("fd00::1"), "clusterIP"),
        ("clusterIPs", json!(["10.208.0.9", "fd00::1"]), "clusterIPs[1]"),
        ("externalIPs", json!(["2001:db8::1"]), "externalIPs[0]"),
        ("externalIPs", json!(["example.com"]), "externalIPs[0]"),
    ] {
        let stored = service(field, value);
        let errors = wrong(stored.clone());
        let start = format!("spec.{path}: Invalid value: ");
        assert!(errors.len() == 1 && errors[0].starts_with(&start), "{errors:?}");
        assert_eq!(wrong_update(stored.clone(), service("type", json!("ClusterIP"))), errors);
        let labelled = with(stored.clone(), "/metadata/labels", json!({"a": "b"}));
        assert_eq!(wrong_update(labelled, stored), NONE);
    }
    let balancer =
        with(service("type", json!("LoadBalancer")), "/spec/loadBalancerIP", json!("::1"));
    let errors = wrong(balancer).join("\n");
    assert!(
        errors.contains("spec.loadBalancerIP: Invalid value: \"::1\": this cluster"),
        "{errors}"
    );
}

#[test]
fn a_stored_sctp_port_may_move_but_another_is_rejected() {
    let port = |name: &str, port: u16| json!({"name": name, "port": port, "protocol": "SCTP"});
    let old = service("ports", json!([port("a", 1)]));
    let new = service("ports", json!([port("b", 2), port("a", 1)]));
    let text = "spec.ports[0].protocol: Invalid value: \"SCTP\": SCTP is not supported; use TCP or \
                UDP (port 2)";
    assert_eq!(wrong_update(new, old), [text]);
}

#[test]
fn prefer_dual_stack_yields_ipv4() {
    let dual = service("ipFamilyPolicy", json!("PreferDualStack"));
    let dual = with(dual, "/spec/ipFamilies", json!([]));
    assert_eq!(wrong(dual.clone()), NONE);
    assert_eq!(ready(dual)["spec"]["ipFamilies"], json!(["IPv4"]));
}

#[test]
fn sctp_host_ports_are_rejected_in_pods_unless_already_stored() {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
        "spec": pod_spec(),
    });
    let errors = wrong(pod.clone());
    assert!(errors[0].starts_with("spec.containers[0].ports[0].protocol: "), "{errors:?}");
    assert_eq!(wrong_update(pod.clone(), pod.clone()), NONE);
    assert_eq!(wrong(with(pod.clone(), "/spec/containers/0/ports/0/hostPort", json!(0))), NONE);
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true,
    });
    assert_eq!(wrong(with(pod, "/metadata/ownerReferences", json!([owner]))), errors);
}

#[test]
fn sctp_host_ports_are_rejected_in_templates() {
    for kind in ["DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"] {
        let workload = json!({
            "apiVersion": "apps/v1", "kind": kind,
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {
                "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod_spec()},
            },
        });
        let errors = wrong(workload.clone()).join("\n");
        assert!(errors.contains("spec.template.spec.containers[0].ports[0].protocol"), "{errors}");
        let newer =
            with(workload.clone(), "/spec/template/spec/containers/0/image", json!("web:2"));
        assert!(!wrong_update(newer, workload).join("\n").contains("SCTP"), "{kind}");
    }
}
