use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, with, wrong_update};

fn volume(mut spec: Value) -> Value {
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    spec["capacity"] = json!({"storage": "1Gi"});
    object_of(&KIND, json!({"spec": spec}))
}

#[test]
fn a_volume_has_one_complete_and_immutable_source() {
    let at = |path: &str| volume(json!({"hostPath": {"path": path}}));
    assert_ratcheted(volume(json!({})), "spec");
    assert_ratcheted(at(""), "spec.hostPath.path");
    assert_ratcheted(volume(json!({"local": {"path": "/a"}})), "spec.nodeAffinity");
    let nfs = json!({"path": "/a", "server": "a"});
    assert_ratcheted(with(at("/a"), "/spec/nfs", nfs), "spec.nfs");
    assert_eq!(wrong_update(at("/a"), at("/b")).len(), 1);
    assert!(wrong_update(at("/a"), volume(json!({}))).is_empty());
}
