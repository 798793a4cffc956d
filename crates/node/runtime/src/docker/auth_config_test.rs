use serde_json::json;

use super::*;

#[test]
fn parses_all_auth_entry_variants() {
    for entry in [
        json!({"auth": "dTp+fn5+YQ=="}),
        json!({"auth": "dTp+fn5+YQ"}),
        json!({"Auth": "dTp-fn5-\nYQ==\n"}),
        json!({"Username": "u", "PASSWORD": "~~~~a", "auth": null}),
        json!({"username": "u", "password": "~~~~a", "auth": "!"}),
    ] {
        assert_eq!(user(&entry), Ok(("u".to_owned(), "~~~~a".to_owned())), "{entry}");
    }
}

#[test]
fn parse_error_does_not_leak_secret() {
    for entry in [json!({"auth": "secret!"}), json!({"password": "secret"}), json!(5)] {
        assert!(user(&entry).is_err_and(|problem| !problem.contains("secret")), "{entry}");
    }
}
