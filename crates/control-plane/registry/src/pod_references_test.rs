use serde_json::{Value, json};

use super::*;

/// A pod's references, as `Kind/name`.
fn refers(spec: &Value, hollow: bool) -> Vec<String> {
    let mut spec = spec.clone();
    spec["containers"].as_array_mut().unwrap().first_mut().unwrap()["name"] = json!("main");
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": spec,
        "metadata": {"name": "p", "namespace": "default", "uid": "u"}});
    let object = Object::from_value(&kinds::POD, pod, 1).unwrap();
    let found = references(&object, hollow);
    found.into_iter().map(|key| format!("{}/{}", key.kind.kind, key.name)).collect()
}

/// A pod spec with one volume of the given source.
fn volume(source: &Value) -> Value {
    let mut volume = source.clone();
    volume["name"] = json!("v");
    json!({"containers": [{}], "volumes": [volume]})
}

#[test]
fn pod_needs_ca_unless_hollow_or_opted_out() {
    let plain = json!({"containers": [{"image": "a"}]});
    assert_eq!(refers(&plain, false), ["ConfigMap/kube-root-ca.crt"]);
    assert_eq!(refers(&plain, true), Vec::<String>::new());
    let refusing = json!({"containers": [{}], "automountServiceAccountToken": false});
    assert_eq!(refers(&refusing, false), Vec::<String>::new());
}

/// Tests each type of reference on its own, to show that the JSON pre-filter misses none.
#[test]
fn finds_every_type_of_reference() {
    let env =
        |source: Value| json!({"containers": [{"env": [{"name": "E", "valueFrom": source}]}]});
    let key = json!({"name": "x", "key": "k"});
    let cases = [
        (volume(&json!({"configMap": {"name": "x"}})), "ConfigMap/x"),
        (volume(&json!({"secret": {"secretName": "x"}})), "Secret/x"),
        (volume(&json!({"projected": {"sources": [{"secret": {"name": "x"}}]}})), "Secret/x"),
        (volume(&json!({"projected": {"sources": [{"configMap": {"name": "x"}}]}})), "ConfigMap/x"),
        (volume(&json!({"persistentVolumeClaim": {"claimName": "x"}})), "PersistentVolumeClaim/x"),
        (volume(&json!({"ephemeral": {}})), "PersistentVolumeClaim/p-v"),
        (json!({"containers": [{}], "imagePullSecrets": [{"name": "x"}]}), "Secret/x"),
        (json!({"containers": [{"envFrom": [{"configMapRef": {"name": "x"}}]}]}), "ConfigMap/x"),
        (json!({"containers": [{"envFrom": [{"secretRef": {"name": "x"}}]}]}), "Secret/x"),
        (
            json!({"containers": [{}],
                "initContainers": [{"name": "i", "envFrom": [{"secretRef": {"name": "x"}}]}]}),
            "Secret/x",
        ),
        (
            json!({"containers": [{}], "ephemeralContainers": [{"name": "debug",
                "env": [{"name": "E", "valueFrom": {"secretKeyRef": key}}]}]}),
            "Secret/x",
        ),
        (env(json!({"configMapKeyRef": key})), "ConfigMap/x"),
        (env(json!({"secretKeyRef": key})), "Secret/x"),
    ];
    for (spec, wanted) in cases {
        assert_eq!(refers(&spec, true), [wanted], "{spec}");
    }
}

#[test]
fn token_volume_needs_no_decoding() {
    let source = &*quorate_objects::service_account::PROJECTION;
    let mut spec = json!({"containers": [{"name": "a"}],
        "volumes": [{"name": "kube-api-access-abcde", "projected": source}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": spec, "metadata": {"name": "p"}});
    assert!(!may_have_references(&Object::from_value(&kinds::POD, pod, 1).unwrap()));
    assert_eq!(refers(&spec, false), ["ConfigMap/kube-root-ca.crt"]);
    spec["volumes"].as_array_mut().unwrap().push(json!({"name": "v", "configMap": {"name": "x"}}));
    assert_eq!(refers(&spec, true), ["ConfigMap/x"]);
}
