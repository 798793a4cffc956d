use serde_json::json;

use super::KIND;
use crate::kinds_test::{object_of, ready};

#[test]
fn a_class_stored_without_a_value_gets_0_and_stays_updatable() {
    let stored = object_of(&KIND, json!({"preemptionPolicy": "Never"}));
    let new = ready(stored.clone());
    assert_eq!(new["value"], 0);
    assert_eq!(KIND.validate_update(&new, &stored), Ok(()));
}
