use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, with, wrong, wrong_update};

fn secret(name: &str, data: Value) -> Value {
    object_of(&KIND, json!({"type": format!("kubernetes.io/{name}"), "stringData": data}))
}

#[test]
fn types_require_their_keys() {
    for (name, data, path) in [
        ("tls", json!({"tls.crt": ""}), "data[tls.key]"),
        ("dockercfg", json!({}), "data[.dockercfg]"),
        ("dockerconfigjson", json!({".dockerconfigjson": "hunter2"}), "data[.dockerconfigjson]"),
        ("basic-auth", json!({}), "data[username]"),
        ("ssh-auth", json!({"ssh-privatekey": ""}), "data[ssh-privatekey]"),
        (
            "service-account-token",
            json!({}),
            "metadata.annotations[kubernetes.io/service-account.name]",
        ),
    ] {
        let value = secret(name, data);
        assert!(!wrong(value.clone()).concat().contains("hunter2"));
        assert_ratcheted(value, path);
    }
    for (name, data) in [
        ("tls", json!({"tls.crt": "", "tls.key": ""})),
        ("dockerconfigjson", json!({".dockerconfigjson": "{}"})),
        ("basic-auth", json!({"password": ""})),
    ] {
        assert!(wrong(secret(name, data)).is_empty(), "{name}");
    }
}

#[test]
fn the_type_is_immutable_and_empty_data_is_no_change() {
    let errors = wrong_update(secret("a", json!({})), secret("b", json!({})));
    assert_eq!(errors, ["type: Invalid value: \"kubernetes.io/a\": field is immutable"]);
    let fixed = object_of(&KIND, json!({"immutable": true}));
    assert!(wrong_update(fixed.clone(), with(fixed, "/data", json!({}))).is_empty());
}
