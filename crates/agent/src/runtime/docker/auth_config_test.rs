use serde_json::json;

use super::*;

#[test]
fn every_spelling_of_an_entry_is_read() {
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
fn an_unusable_entry_is_explained_without_quoting_it() {
    for entry in [json!({"auth": "secret!"}), json!({"password": "secret"}), json!(5)] {
        assert!(user(&entry).is_err_and(|problem| !problem.contains("secret")), "{entry}");
    }
}
