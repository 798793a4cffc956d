use serde_json::{Value, json};

use crate::kinds_test::{ready, with, wrong, wrong_update};
use crate::{kinds, semantic};

const NONE: [&str; 0] = [];

/// A pod spec with one container; the members of `container` and `pod` are added.
fn spec(container: &Value, pod: &Value) -> Value {
    let mut spec = json!({
        "containers": [{"name": "c", "image": "web:1"}], "volumes": [{"name": "v", "emptyDir": {}}],
    });
    for (field, value) in container.as_object().unwrap() {
        spec["containers"][0][field] = value.clone();
    }
    for (field, value) in pod.as_object().unwrap() {
        spec[field] = value.clone();
    }
    spec
}

fn deployment(spec: Value) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": spec},
        },
    })
}

fn pod(spec: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
        "spec": spec,
    })
}

/// The template has one error, at `path`, and may keep it once it is stored.
fn assert_ratcheted(spec: Value, path: &str) {
    let stored = deployment(spec);
    let errors = wrong(stored.clone());
    let start = format!("spec.template.spec.{path}: ");
    assert!(errors.len() == 1 && errors[0].starts_with(&start), "{path}: {errors:?}");
    let valid = deployment(self::spec(&json!({}), &json!({})));
    assert_eq!(wrong_update(stored.clone(), valid), errors);
    let newer = with(stored.clone(), "/spec/template/spec/containers/0/image", json!("web:2"));
    assert_eq!(wrong_update(newer, stored), NONE);
}

#[test]
fn mistakes_in_containers_are_refused_unless_already_stored() {
    let env = |source: Value| json!({"env": [{"name": "A", "valueFrom": source}]});
    for (container, path) in [
        (
            env(json!({"fieldRef": {"fieldPath": "spec.nodename"}})),
            "env[0].valueFrom.fieldRef.fieldPath",
        ),
        (env(json!({"secretKeyRef": {"name": "s"}})), "env[0].valueFrom.secretKeyRef.key"),
        (json!({"envFrom": [{}]}), "envFrom"),
        (
            json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "../x"}]}),
            "volumeMounts.subPath",
        ),
        (json!({"resources": {"limits": {"mem": "1Gi"}}}), "resources.limits[mem]"),
        (json!({"resources": {"requests": {"example.com/gpu": "1"}}}), "resources.limits"),
        (
            json!({"readinessProbe": {"httpGet": {"port": 80, "scheme": "https"}}}),
            "readinessProbe.httpGet.scheme",
        ),
        (json!({"lifecycle": {"preStop": {}}}), "lifecycle.preStop"),
        (
            json!({"securityContext": {"seccompProfile": {"type": "x"}}}),
            "securityContext.seccompProfile.type",
        ),
    ] {
        assert_ratcheted(spec(&container, &json!({})), &format!("containers[0].{path}"));
    }
}

#[test]
fn mistakes_in_pod_fields_are_refused_unless_already_stored() {
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let topology_key = format!("affinity.podAntiAffinity.{required}[0].topologyKey");
    for (fields, path) in [
        (
            json!({"volumes": [{"name": "v", "configMap": {"name": "c", "defaultMode": 644}}]}),
            "volumes[0].configMap.defaultMode",
        ),
        (
            json!({"volumes": [{"name": "v", "emptyDir": {}, "configMap": {"name": "c"}}]}),
            "volumes[0].configMap",
        ),
        (
            json!({"affinity": {"podAntiAffinity": {required: [{"labelSelector": {}}]}}}),
            topology_key.as_str(),
        ),
        (json!({"tolerations": [{"key": "a", "tolerationSeconds": 1}]}), "tolerations[0].effect"),
        (json!({"dnsPolicy": "None"}), "dnsConfig"),
        (json!({"activeDeadlineSeconds": 5}), "activeDeadlineSeconds"),
    ] {
        assert_ratcheted(spec(&json!({}), &fields), path);
    }
}

#[test]
fn only_derived_objects_are_exempt_and_only_from_ratcheted_rules() {
    let mount = json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "../x"}]});
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true,
    });
    let owned = with(pod(spec(&mount, &json!({}))), "/metadata/ownerReferences", json!([owner]));
    assert_eq!(wrong(owned.clone()).len(), 1);
    assert_eq!(kinds::POD.validate_derived(&ready(owned.clone())), Ok(()));
    let inherited = kinds::POD.validate(&ready(owned.clone())).unwrap_err().errors;
    assert_eq!(kinds::POD.validate_except(&ready(owned.clone()), &inherited), Ok(()));
    let mutated = with(owned.clone(), "/spec/containers/0/volumeMounts/0/subPath", json!("../y"));
    assert!(kinds::POD.validate_except(&ready(mutated), &inherited).is_err());
    let dangling = with(owned, "/spec/volumes", json!([]));
    assert!(kinds::POD.validate_derived(&ready(dangling)).is_err());
}

#[test]
fn canonical_quantities_do_not_change_a_stored_pod() {
    let divisor = json!({"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1m"}});
    let container = json!({
        "resources": {"limits": {"cpu": "0.5", "example.com/gpu": "0.5"}},
        "env": [{"name": "A", "valueFrom": divisor}],
    });
    let volumes = json!({"volumes": [{"name": "v", "emptyDir": {"sizeLimit": "1024Mi"}}]});
    let canonical = ready(pod(spec(&container, &volumes)));
    let mut stored = canonical.clone();
    for (pointer, now, before) in [
        ("/spec/containers/0/resources/limits/cpu", "500m", "0.5"),
        ("/spec/containers/0/resources/limits/example.com~1gpu", "500m", "0.5"),
        ("/spec/containers/0/env/0/valueFrom/resourceFieldRef/divisor", "1m", "0.001"),
        ("/spec/volumes/0/emptyDir/sizeLimit", "1Gi", "1024Mi"),
    ] {
        assert_eq!(canonical.pointer(pointer), Some(&json!(now)));
        *stored.pointer_mut(pointer).unwrap() = json!(before);
    }
    assert_eq!(ready(stored.clone()), canonical);
    assert!(semantic::same(&stored, &canonical));
    assert_eq!(kinds::POD.validate_update(&canonical, &stored), Ok(()));
}
