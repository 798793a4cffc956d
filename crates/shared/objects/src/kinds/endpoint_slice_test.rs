use serde_json::json;

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, ready, with, wrong};

#[test]
fn ports_have_defaults_and_addresses_are_checked() {
    let fields = json!({"addressType": "IPv4", "ports": [{"port": 80}],
        "endpoints": [{"addresses": ["db.example.com"]}]});
    let value = ready(object_of(&KIND, fields));
    assert_eq!(value["ports"], json!([{"name": "", "port": 80, "protocol": "TCP"}]));
    assert!(wrong(with(value.clone(), "/addressType", json!("FQDN"))).is_empty());
    assert_ratcheted(value, "endpoints[0].addresses[0]");
}
