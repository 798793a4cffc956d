use serde_json::json;

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, with};

#[test]
fn ports_have_valid_names_and_protocols() {
    for (field, text) in [("name", "Web"), ("protocol", "tcp")] {
        let port = with(json!({"port": 80}), &format!("/{field}"), json!(text));
        let subset = json!({"addresses": [{"ip": "10.0.0.1"}], "ports": [port]});
        let value = object_of(&KIND, json!({"subsets": [subset]}));
        assert_ratcheted(value, &format!("subsets[0].ports[0].{field}"));
    }
}
