use serde_json::json;

use super::*;

#[test]
fn lists_are_known_by_what_contains_them() {
    assert_eq!(rule("spec", "ports").unwrap().strategic, "port");
    assert_eq!(rule("containers", "ports").unwrap().strategic, "containerPort");
    assert!(rule("ingress", "ports").is_none(), "a network policy's");
    assert!(rule("", "subjects").is_none());
    assert!(rule("spec", "taints").is_none());
    assert!(rule("spec", "imagePullSecrets").is_some());
    assert!(rule("", "imagePullSecrets").is_none(), "a service account's");
}

#[test]
fn items_are_known_by_their_keys() {
    let ports = rule("spec", "ports").unwrap();
    let dns = json!({"name": "dns", "port": 53});
    assert_eq!(
        ports.key(&dns),
        ports.key(&json!({"port": 53, "protocol": "TCP", "targetPort": 53}))
    );
    assert_ne!(ports.key(&dns), ports.key(&json!({"name": "dns", "port": 53, "protocol": "UDP"})));
    assert_ne!(ports.key(&dns), ports.key(&json!({"name": "dns", "port": 54})));
    let addresses = rule("status", "hostIPs").unwrap();
    assert_eq!(addresses.key(&json!({"ip": "a"})), addresses.key(&json!({"ip": "a", "of": "b"})));
    let finalizers = rule("metadata", "finalizers").unwrap();
    assert_eq!(finalizers.key(&json!("a")), finalizers.key(&json!("a")));
    assert_ne!(finalizers.key(&json!("a")), finalizers.key(&json!("b")));
}
