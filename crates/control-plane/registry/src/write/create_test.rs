use k8s_openapi::api::core::v1::Pod;
use quorate_objects::service_account::MOUNT_PATH;
use quorate_objects::{FieldValidation, Typed as _, decode_complete, kinds};
use serde_json::{Value, json};

use crate::testing::fixture;
use crate::warnings::Warnings;
use crate::{ObjectKey, RegistryError, WriteOptions};

fn pod(mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "c", "image": "i:1"}]);
    let metadata = json!({"name": "p", "namespace": "default", "uid": "12345678"});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

/// The options of a REST request.
fn client() -> WriteOptions {
    WriteOptions {
        field_manager: Some("test".into()),
        field_validation: FieldValidation::Warn,
        warnings: Warnings::collecting(),
        ..WriteOptions::default()
    }
}

#[tokio::test]
async fn the_decoded_pod_survives_admission_and_equals_its_json() {
    let fixture = fixture().await;
    let registry = &fixture.registry;
    let account = json!({
        "apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "quiet", "namespace": "default"},
        "automountServiceAccountToken": false, "imagePullSecrets": [{"name": "pull"}],
    });
    let class = json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "usual"},
        "value": 7, "globalDefault": true, "preemptionPolicy": "Never",
    });
    fixture.add(account).await;
    fixture.add(class).await;
    let init = json!([
        {"name": "a", "image": "i", "volumeMounts": [{"name": "own", "mountPath": MOUNT_PATH}]},
        {"name": "b", "image": "i", "volumeMounts": [{"name": "own", "mountPath": "/data"}]},
    ]);
    let mounting = json!({"initContainers": init, "volumes": [{"name": "own"}]});
    let copied = json!({"volumes": [{"name": "kube-api-access-x"}]});
    for (spec, pointer, expected) in [
        (json!({}), "/priorityClassName", "usual"),
        (json!({"serviceAccountName": ""}), "/serviceAccount", "default"),
        (json!({"serviceAccount": "quiet"}), "/imagePullSecrets/0/name", "pull"),
        (mounting, "/initContainers/1/volumeMounts/1/name", "kube-api-access-12345"),
        (copied, "/containers/0/volumeMounts/0/name", "kube-api-access-x"),
    ] {
        let given = pod(spec);
        for options in [client(), WriteOptions::default()] {
            let new = decode_complete(&given, &kinds::POD, FieldValidation::Strict).unwrap();
            let key = ObjectKey::new(&kinds::POD, "default", "p");
            let mut admitted = registry.admit_create(key, new, false, &options).await.unwrap();
            assert_eq!(admitted.value["spec"].pointer(pointer).unwrap(), expected);
            admitted.value["metadata"].as_object_mut().unwrap().remove("managedFields");
            let decoded = admitted.decoded.unwrap();
            assert_eq!(decoded.downcast_ref::<Pod>().unwrap().to_value().unwrap(), admitted.value);
        }
    }
}

#[tokio::test]
async fn a_manager_owns_its_fields_and_their_defaults_but_not_what_admission_adds() {
    let fixture = fixture().await;
    let mut given = pod(json!({"priority": 0}));
    given["metadata"]["managedFields"] = json!([{"manager": "other", "fieldsV1": {"f:spec": {}}}]);
    let stored = fixture.registry.create(given, &client()).await.unwrap().value();
    assert_eq!(stored["spec"]["containers"][0]["volumeMounts"][0]["mountPath"], MOUNT_PATH);
    let container = json!({
        ".": {}, "f:image": {}, "f:imagePullPolicy": {}, "f:name": {}, "f:resources": {},
        "f:terminationMessagePath": {}, "f:terminationMessagePolicy": {},
    });
    let spec = json!({
        "f:containers": {"k:{\"name\":\"c\"}": container}, "f:dnsPolicy": {},
        "f:enableServiceLinks": {}, "f:priority": {}, "f:restartPolicy": {}, "f:schedulerName": {},
        "f:securityContext": {}, "f:terminationGracePeriodSeconds": {},
    });
    let owners = &stored["metadata"]["managedFields"];
    let expected = json!([{
        "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": spec},
        "manager": "test", "operation": "Update", "time": owners[0]["time"],
    }]);
    assert_eq!(*owners, expected);
}

#[tokio::test]
async fn unknown_fields_are_warnings_only_if_the_creation_succeeds() {
    let fixture = fixture().await;
    let (registry, options) = (&fixture.registry, WriteOptions { dry_run: true, ..client() });
    let mut given = pod(json!({"colour": "red"}));
    let expected = [r#"unknown field "spec.colour""#, r#"unknown field "status.mood""#];
    registry.create(given.clone(), &options).await.unwrap();
    assert_eq!(options.warnings.take(), [expected[0]]);
    given["status"] = json!({"mood": "good"});
    registry.create(given.clone(), &options).await.unwrap();
    assert_eq!(options.warnings.take(), expected);
    given["spec"]["restartPolicy"] = "Sometimes".into();
    let refused = registry.create(given.clone(), &options).await;
    assert!(matches!(refused, Err(RegistryError::Invalid(_))), "{refused:?}");
    // Admission precedes validation.
    given["spec"]["serviceAccountName"] = "missing".into();
    let refused = registry.create(given, &options).await;
    assert!(matches!(refused, Err(RegistryError::Forbidden(_))), "{refused:?}");
    assert!(options.warnings.take().is_empty());
}
