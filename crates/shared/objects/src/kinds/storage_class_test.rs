use serde_json::json;

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, with, wrong_update};

#[test]
fn the_provisioner_is_a_qualified_name_and_empty_parameters_are_no_change() {
    assert_ratcheted(object_of(&KIND, json!({"provisioner": "a b"})), "provisioner");
    let class = object_of(&KIND, json!({"provisioner": "example.com/disk"}));
    assert!(wrong_update(class.clone(), with(class, "/parameters", json!({}))).is_empty());
}
