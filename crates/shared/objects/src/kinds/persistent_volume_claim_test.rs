use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{object_of, with, wrong_update};

fn bound(size: &str) -> Value {
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    let status = json!({"phase": "Bound", "capacity": {"storage": "2Gi"}});
    object_of(&KIND, json!({"spec": spec, "status": status}))
}

#[test]
fn updates_of_a_bound_claim() {
    assert_eq!(wrong_update(bound("1Gi"), bound("2Gi")).len(), 1);
    assert!(wrong_update(bound("3Gi"), bound("4Gi")).is_empty());
    let fast = with(bound("2Gi"), "/spec/volumeAttributesClassName", json!("fast"));
    assert!(wrong_update(fast, bound("2Gi")).is_empty());
}
