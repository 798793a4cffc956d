use jiff::Timestamp;
use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{object_of, ready, with, wrong, wrong_update};

fn ingress() -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": backend});
    let rule = json!({"host": "*.example.com", "http": {"paths": [path]}});
    object_of(&KIND, json!({"spec": {"ingressClassName": "nginx", "rules": [rule]}}))
}

const PATH: &str = "/spec/rules/0/http/paths/0";

#[test]
fn rules() {
    assert_eq!(wrong(ingress()), Vec::<String>::new());
    let at = |field: &str| format!("{PATH}/{field}");
    let place = "spec.rules[0].http.paths[0]";
    for (value, want) in [
        (
            with(ingress(), "/spec/rules", json!([])),
            "spec: Invalid value: {}: either `defaultBackend` or `rules` must be specified".into(),
        ),
        (
            with(ingress(), &at("path"), json!("x")),
            format!("{place}.path: Invalid value: \"x\": must be an absolute path"),
        ),
        (
            with(ingress(), &at("pathType"), json!("Regex")),
            format!(
                "{place}.pathType: Unsupported value: \"Regex\": supported values: \"Exact\", \
                 \"ImplementationSpecific\", \"Prefix\""
            ),
        ),
        (
            with(ingress(), &at("backend"), json!({"service": {"name": "web"}})),
            format!(
                "{place}.backend.service.port: Required value: port name or number is required"
            ),
        ),
        (
            with(ingress(), "/spec/rules/0/host", json!("10.0.0.1")),
            "spec.rules[0].host: Invalid value: \"10.0.0.1\": must be a DNS name, not an IP \
             address"
                .into(),
        ),
    ] {
        assert_eq!(wrong(value), [want]);
    }
}

#[test]
fn ratcheted_rules_spare_stored_objects() {
    let class = |spec: Value| object_of(&crate::kinds::INGRESS_CLASS, json!({"spec": spec}));
    let parameters = json!({"kind": "Settings", "name": "a", "namespace": "default"});
    let resource = json!({"resource": {"kind": "Bucket", "name": "a/b"}});
    let annotation = json!({"kubernetes.io/ingress.class": "other"});
    for (value, part) in [
        (with(ingress(), &format!("{PATH}/path"), json!("/a/..")), "cannot end with '/..'"),
        (with(ingress(), "/spec/tls", json!([{"secretName": "A"}])), "spec.tls[0].secretName"),
        (with(ingress(), "/spec/defaultBackend", resource), "spec.defaultBackend.resource.name"),
        (with(ingress(), "/metadata/annotations", annotation), "must match `ingressClassName`"),
        (class(json!({})), "spec.controller: Required value"),
        (
            class(json!({"controller": "example.com/a", "parameters": parameters})),
            "spec.parameters.namespace: Forbidden",
        ),
    ] {
        let errors = wrong(value.clone());
        assert!(errors.len() == 1 && errors[0].contains(part), "{errors:?}");
        assert_eq!(wrong_update(value.clone(), value), Vec::<String>::new());
    }
}

#[test]
fn row() {
    let mut value = ready(ingress());
    value["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.9"}]}});
    let row = KIND.row(&value, Timestamp::UNIX_EPOCH);
    assert_eq!(row[..5], ["web", "nginx", "*.example.com", "10.0.0.9", "80"]);
    value["spec"]["tls"] = json!([{"hosts": ["a.example.com"]}]);
    assert_eq!(KIND.row(&value, Timestamp::UNIX_EPOCH)[4], "80, 443");
}

#[test]
fn the_status_always_has_a_load_balancer() {
    let value = object_of(&KIND, json!({}));
    assert_eq!(ready(value)["status"], json!({"loadBalancer": {}}));
}
