//! Tests of the defaults and validation of the CSI kinds.

use serde_json::{Value, json};

use crate::kinds_test::{assert_ratcheted, ready, with, wrong, wrong_update};

fn object(kind: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = "storage.k8s.io/v1".into();
    fields["kind"] = kind.into();
    fields["metadata"]["name"] = "disks.example.com".into();
    assert_eq!(wrong(fields.clone()), [""; 0]);
    fields
}

/// Asserts that setting each field gives one error, which names the field.
fn assert_invalid(valid: &Value, changes: &[(&str, Value)]) {
    for (pointer, value) in changes {
        let errors = wrong(with(valid.clone(), pointer, value.clone()));
        let field = pointer.rsplit('/').next().unwrap_or_default();
        assert!(errors.len() == 1 && errors[0].contains(field), "{pointer}: {errors:?}");
    }
}

fn may_change(old: &Value, pointer: &str, value: Value) -> bool {
    wrong_update(with(old.clone(), pointer, value), old.clone()).is_empty()
}

#[test]
fn csi_driver_rules() {
    let driver = object("CSIDriver", json!({"spec": {}}));
    let defaults = json!({
        "attachRequired": true, "podInfoOnMount": false, "storageCapacity": false,
        "requiresRepublish": false, "seLinuxMount": false,
        "fsGroupPolicy": "ReadWriteOnceWithFSType", "volumeLifecycleModes": ["Persistent"],
    });
    assert_eq!(ready(driver.clone())["spec"], defaults);
    assert_invalid(
        &driver,
        &[
            ("/spec/fsGroupPolicy", json!("All")),
            ("/spec/volumeLifecycleModes", json!(["Forever"])),
            ("/spec/tokenRequests", json!([{"audience": "a"}, {"audience": "a"}])),
            ("/spec/tokenRequests", json!([{"audience": "a", "expirationSeconds": 599}])),
        ],
    );
    assert!(may_change(&driver, "/spec/podInfoOnMount", json!(true)));
    assert!(!may_change(&driver, "/spec/attachRequired", json!(false)));
}

#[test]
fn tokens_in_secrets_need_token_requests() {
    let spec = json!({"serviceAccountTokenInSecrets": true, "tokenRequests": [{"audience": "a"}]});
    let driver = object("CSIDriver", json!({"spec": spec}));
    let without = with(driver, "/spec/tokenRequests", json!([]));
    assert_ratcheted(without, "spec.serviceAccountTokenInSecrets");
}

#[test]
fn csi_node_rules() {
    object("CSINode", json!({}));
    let node = object("CSINode", json!({"spec": {"drivers": [{"name": "A.io", "nodeID": "1"}]}}));
    assert_invalid(
        &node,
        &[
            ("/spec/drivers/0/name", json!("a/b")),
            ("/spec/drivers/0/nodeID", json!("")),
            ("/spec/drivers/0/allocatable", json!({"count": -1})),
            ("/spec/drivers/0/topologyKeys", json!(["zone", "zone"])),
        ],
    );
    assert!(may_change(&node, "/spec/drivers", json!([{"name": "b.io", "nodeID": "2"}])));
    assert!(!may_change(&node, "/spec/drivers/0/nodeID", json!("2")));
}

#[test]
fn csi_storage_capacity_rules() {
    let fields = json!({"metadata": {"namespace": "default"}, "storageClassName": "fast"});
    let capacity = object("CSIStorageCapacity", fields);
    assert_invalid(&capacity, &[("/capacity", json!("-1")), ("/storageClassName", json!("A"))]);
    assert!(may_change(&capacity, "/capacity", json!("1Gi")));
    assert!(!may_change(&capacity, "/storageClassName", json!("slow")));
}

#[test]
fn volume_attachment_rules() {
    let spec =
        json!({"attacher": "a.io", "nodeName": "n1", "source": {"persistentVolumeName": "v"}});
    let attachment = object("VolumeAttachment", json!({"spec": spec}));
    assert_eq!(ready(attachment.clone())["status"], json!({"attached": false}));
    assert_invalid(
        &attachment,
        &[
            ("/spec/attacher", json!("")),
            ("/spec/source", json!({})),
            ("/spec/source", json!({"inlineVolumeSpec": {"accessModes": ["ReadWriteOnce"]}})),
        ],
    );
    assert!(!may_change(&attachment, "/spec/nodeName", json!("n2")));
}

#[test]
fn volume_attributes_class_rules() {
    let fields = json!({"driverName": "a.io", "parameters": {"iops": "500"}});
    let class = object("VolumeAttributesClass", fields);
    assert_invalid(&class, &[("/driverName", json!("")), ("/parameters", json!({}))]);
    assert!(!may_change(&class, "/parameters/iops", json!("600")));
}
