use serde_json::json;

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, with, wrong_update};

#[test]
fn a_key_is_either_text_or_binary() {
    let value = object_of(&KIND, json!({"data": {"a": ""}, "binaryData": {"a": ""}}));
    assert_ratcheted(value, "data[a]");
}

#[test]
fn empty_data_is_no_change() {
    let fixed = object_of(&KIND, json!({"immutable": true}));
    assert!(wrong_update(fixed.clone(), with(fixed, "/data", json!({}))).is_empty());
}
