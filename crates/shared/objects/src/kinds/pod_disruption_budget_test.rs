use serde_json::json;

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, ready, with, wrong};

#[test]
fn the_status_has_its_counters_and_percentages_end_at_100() {
    let empty = ready(object_of(&KIND, json!({})));
    let zeros = json!({"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0});
    assert_eq!(empty["status"], zeros);
    assert!(wrong(empty.clone()).is_empty());
    assert_ratcheted(with(empty, "/spec/minAvailable", json!("101%")), "spec.minAvailable");
}
