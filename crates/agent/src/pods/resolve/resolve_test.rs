use serde_json::json;

use super::*;
use crate::pods::fake::parse;

#[test]
fn pull_policy_defaults_from_image_tag() {
    for (image, said, policy) in [
        ("a", None, PullPolicy::Always),
        ("a:latest", None, PullPolicy::Always),
        ("host:5000/a:1", None, PullPolicy::IfNotPresent),
        ("host:5000/a", None, PullPolicy::Always),
        ("a@sha256:00", None, PullPolicy::IfNotPresent),
        ("a", Some("Never"), PullPolicy::Never),
        ("a", Some("IfNotPresent"), PullPolicy::IfNotPresent),
    ] {
        let container: Container =
            parse(json!({"name": "c", "image": image, "imagePullPolicy": said}));
        assert_eq!(pull_policy(&container), policy, "{image} {said:?}");
    }
}

#[test]
fn host_ports_bind_to_node_address() {
    let pod: Pod = parse(json!({
        "metadata": {"name": "p", "namespace": "d", "uid": "u"},
        "spec": {"containers": [{"name": "c", "ports": [
            {"containerPort": 80, "hostPort": 8080}, {"containerPort": 81},
            {"containerPort": 82, "hostPort": 0},
        ]}]},
    }));
    let spec = sandbox(&pod, 0, "127.0.1.1".parse().unwrap(), None);
    assert_eq!(spec.hostname, "p");
    assert_eq!(spec.ports.len(), 1);
    assert_eq!((spec.ports[0].host_ip.as_str(), spec.ports[0].host_port), ("127.0.1.1", 8080));
}

#[test]
fn only_ephemeral_containers_recheck_isolation() {
    let pod: Pod = parse(json!({"spec": {"containers": [], "securityContext": {
        "appArmorProfile": {"type": "Localhost", "localhostProfile": "web"},
        "seLinuxOptions": {"level": "s0:c1"},
    }}}));
    let of =
        |role, host: &HostInfo| container_security(&pod, &Container::default(), role, host, "");
    assert_eq!(of(Role::App, &HostInfo::default()).unwrap(), Security::default());
    assert!(
        of(Role::Ephemeral, &HostInfo::default()).unwrap_err().to_string().contains("AppArmor")
    );
    let host = HostInfo { apparmor: true, selinux: true, ..HostInfo::default() };
    let confined = of(Role::Ephemeral, &host).unwrap();
    assert_eq!(confined.apparmor.as_deref(), Some("web"));
    assert_eq!(confined.selinux, ["level:s0:c1"]);
}

#[test]
fn runtime_class_needs_exactly_one_handler() {
    let of = |class: Option<&str>, selector: serde_json::Value| {
        let spec = json!({"containers": [], "runtimeClassName": class, "nodeSelector": selector});
        handler(&parse(json!({"spec": spec})))
    };
    let one = json!({"runtime.quorate.dev/runsc": "true"});
    let two = json!({"runtime.quorate.dev/runsc": "true", "runtime.quorate.dev/runc": "true"});
    assert_eq!(of(None, one.clone()).unwrap(), None);
    assert_eq!(of(Some("gvisor"), one).unwrap(), Some("runsc".to_owned()));
    assert!(of(Some("gvisor"), two).is_err());
    assert!(of(Some("gvisor"), json!({})).is_err());
}

#[test]
fn user_annotation_overrides_image_not_security_context() {
    let user = |annotated: &str, context: serde_json::Value| {
        let pod: Pod =
            parse(json!({"metadata": {"annotations": {"user.quorate.dev/c": annotated}}}));
        let container = parse(json!({"name": "c", "securityContext": context}));
        let security =
            container_security(&pod, &container, Role::App, &HostInfo::default(), "1000");
        security.map(|security| security.user)
    };
    assert_eq!(user("postgres:staff", json!({})).unwrap(), "postgres:staff");
    assert_eq!(user("", json!({})).unwrap(), "");
    assert_eq!(user("root", json!({"runAsUser": 7})).unwrap(), "7");
    assert_eq!(user("postgres:root", json!({"runAsGroup": 7})).unwrap(), "postgres:7");
    assert_eq!(user("5:staff", json!({"runAsNonRoot": true})).unwrap(), "5:staff");
    for annotated in ["root", "0", "00:5", ":5", "postgres"] {
        let error = user(annotated, json!({"runAsNonRoot": true})).unwrap_err().to_string();
        assert!(error.contains("runAsNonRoot"), "{annotated}: {error}");
    }
}
