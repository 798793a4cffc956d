use std::sync::Arc;

use quorate_objects::fencing::FENCED_ON;
use quorate_objects::rollback::RECORD_ANNOTATION;
use quorate_objects::volume_access::RESCUE;
use serde_json::json;

use super::*;
use crate::WriteOptions;
use crate::testing::fixture;

fn claim(name: &str, volume: &str, annotations: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "default", "annotations": annotations},
        "spec": {"accessModes": ["ReadWriteOnce"], "volumeName": volume, "storageClassName": "",
            "resources": {"requests": {"storage": "1Gi"}}}})
}

#[tokio::test]
async fn only_masters_mark_and_rebind_a_claim() {
    let f = fixture().await;
    let client = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    let leader = WriteOptions::fenced(1);
    let (held, marked) = (json!({HOLD: "x"}), json!({HOLD: "x", FENCED_ON: "n1"}));
    for (name, options) in [("own", &client), ("from-template", &leader)] {
        let created = f.registry.create(claim(name, "a", marked.clone()), options).await.unwrap();
        assert_eq!(created.value()["metadata"]["annotations"], held);
    }
    let error = f.registry.update(claim("own", "b", held.clone()), &client).await.unwrap_err();
    assert!(error.to_string().contains("spec.volumeName"), "{error}");
    f.registry.update(claim("own", "b", marked.clone()), &leader).await.unwrap();
    let replaced = f.registry.update(claim("own", "b", held), &client).await.unwrap();
    assert_eq!(replaced.value()["metadata"]["annotations"], marked);
}

#[test]
fn stored_values_win() {
    let (pvc, agent) = (&kinds::PERSISTENT_VOLUME_CLAIM, "quorate.dev/agent");
    let failed = || json!({STATUS: r#"{"restoreError":"x","uid":"1"}"#, RESTORE: "1"});
    let cleared = json!({STATUS: r#"{"uid":"1"}"#, RESTORE: "2"});
    for (kind, stored, given, expected, warned) in [
        (pvc, failed(), json!({STATUS: "{}", RESTORE: "1"}), failed(), 1),
        (pvc, failed(), json!({RESTORE: "1"}), failed(), 0),
        (pvc, failed(), json!({STATUS: "{}", RESTORE: "2"}), cleared, 0),
        (pvc, Value::Null, failed(), json!({RESTORE: "1"}), 0),
        (pvc, json!({STATUS: "{"}), Value::Null, Value::Null, 0),
        (pvc, json!({STATUS: "{"}), json!({STATUS: "{}"}), json!({STATUS: "{"}), 1),
        (&kinds::NODE, json!({agent: "a"}), json!({agent: "b"}), json!({agent: "a"}), 1),
        (&kinds::NODE, json!({agent: "a"}), Value::Null, Value::Null, 0),
        (&kinds::DEPLOYMENT, Value::Null, json!({RECORD_ANNOTATION: "{}"}), Value::Null, 1),
    ] {
        let [old, mut new] = [stored, given].map(|all| json!({"metadata": {"annotations": all}}));
        let warnings = Warnings::collecting();
        protect(kind, &mut new, &old, &warnings);
        assert_eq!((&new["metadata"]["annotations"], warnings.take().len()), (&expected, warned));
    }
}

#[test]
fn a_workload_cannot_pose_as_a_holder() {
    let [holder, workload] = [HOLDER_IMAGE, "postgres"].map(|image| {
        json!({"metadata": {"labels": {OPERATION_LABEL: "x"}}, "spec": {"containers": [{"image": image}]}})
    });
    check(&kinds::POD, &holder, &Value::Null).unwrap();
    check(&kinds::POD, &workload, &Value::Null).unwrap_err();
    check(&kinds::POD, &workload, &holder).unwrap_err();
    check(&kinds::POD, &workload, &workload).unwrap();
}

#[tokio::test]
async fn only_the_leaders_holders_are_rescues() {
    let (f, pvc) = (fixture().await, "PersistentVolumeClaim");
    let client = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    let leader = WriteOptions::fenced(1);
    for (name, owner, options) in
        [("real", pvc, &leader), ("own", pvc, &client), ("copy", "ReplicationController", &leader)]
    {
        let pod = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "default", "annotations": {RESCUE: "0"},
                "ownerReferences": [{"apiVersion": "v1", "kind": owner, "name": "o", "uid": "1"}]},
            "spec": {"containers": [{"name": "c", "image": HOLDER_IMAGE}]}});
        let made = f.registry.create(pod, options).await.unwrap().value();
        assert_eq!(made["metadata"]["annotations"][RESCUE].is_string(), name == "real");
    }
}
