use serde_json::{Value, json};

use super::*;
use crate::pods::resolve::check_supported;

fn pod(mut spec: Value, mut container: Value) -> Pod {
    container["name"] = json!("c");
    spec["containers"] = json!([container]);
    serde_json::from_value(json!({"spec": spec})).unwrap()
}

fn context(context: Value) -> Value {
    json!({"securityContext": context})
}

fn mount(field: &str, value: Value) -> Value {
    json!({"volumeMounts": [{"name": "v", "mountPath": "/v", field: value}]})
}

fn capable() -> HostInfo {
    HostInfo { apparmor: true, selinux: true, recursive_read_only: true, ..HostInfo::default() }
}

#[test]
fn rejects_unsupported_settings_on_every_node() {
    let seccomp = json!({"seccompProfile": {"type": "Localhost", "localhostProfile": "p"}});
    for (spec, container, field) in [
        (json!({"hostUsers": false}), json!({}), "hostUsers"),
        (json!({"os": {"name": "windows"}}), json!({}), "os.name"),
        (context(json!({"supplementalGroupsPolicy": "Strict"})), json!({}), "GroupsPolicy"),
        (json!({"resourceClaims": [{"name": "gpu"}]}), json!({}), "resourceClaims"),
        (context(seccomp), json!({}), "seccompProfile"),
        (json!({}), mount("bindMountOptions", json!(["noexec"])), "bindMountOptions"),
    ] {
        let error = check_supported(&pod(spec, container), &capable()).unwrap_err().to_string();
        assert!(error.contains(field), "{error}");
    }
}

#[test]
fn isolation_features_require_node_support() {
    for (container, field) in [
        (context(json!({"appArmorProfile": {"type": "RuntimeDefault"}})), "appArmorProfile"),
        (mount("recursiveReadOnly", json!("Enabled")), "recursiveReadOnly"),
    ] {
        let pod = pod(json!({}), container);
        let error = check_supported(&pod, &HostInfo::default()).unwrap_err().to_string();
        assert!(error.contains(field), "{error}");
        check_supported(&pod, &capable()).unwrap();
    }
}

#[test]
fn unconfined_settings_run_on_any_node() {
    for container in [
        context(json!({"appArmorProfile": {"type": "Unconfined"}})),
        context(json!({"seLinuxOptions": {}})),
        context(json!({"seLinuxOptions": {"type": "spc_t", "level": "s0"}})),
        context(json!({"seLinuxOptions": {"level": "s0"}, "privileged": true})),
        mount("recursiveReadOnly", json!("IfPossible")),
    ] {
        let pod = pod(json!({"hostUsers": true}), container);
        assert!(!needs_selinux(&pod, &pod.spec.as_ref().unwrap().containers[0]));
        check_supported(&pod, &HostInfo::default()).unwrap();
    }
}

#[test]
fn most_specific_apparmor_profile_wins() {
    let local = |name: &str| {
        context(json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": name}}))
    };
    for (container, annotation, expected) in [
        (json!({}), "", Some("pod")),
        (json!({}), "localhost/annotated", Some("annotated")),
        (json!({}), "unconfined", Some("unconfined")),
        (json!({}), "runtime/default", None),
        (local("own"), "unconfined", Some("own")),
    ] {
        let mut pod = pod(local("pod"), container);
        let key = format!("{APPARMOR_ANNOTATION_PREFIX}c");
        pod.metadata.annotations = Some([(key, annotation.to_owned())].into());
        let container = &pod.spec.as_ref().unwrap().containers[0];
        assert_eq!(apparmor_profile(&pod, container).as_deref(), expected, "{annotation}");
    }
}
