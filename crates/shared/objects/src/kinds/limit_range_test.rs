use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, wrong};

#[test]
fn items() {
    let range = |limits: Value| object_of(&KIND, json!({"spec": {"limits": limits}}));
    let valid = json!([{"type": "example.com/Image"}, {"type": "Pod", "default": {}}]);
    assert!(wrong(range(valid)).is_empty());
    assert_ratcheted(range(json!([{"type": "Pod"}, {"type": "Pod"}])), "spec.limits[1].type");
    assert_ratcheted(range(json!([{"type": "PersistentVolumeClaim"}])), "spec.limits[0].limits");
    let ratio = json!([{"type": "Pod", "maxLimitRequestRatio": {"cpu": "500m"}}]);
    assert_ratcheted(range(ratio), "spec.limits[0].maxLimitRequestRatio[cpu]");
}
