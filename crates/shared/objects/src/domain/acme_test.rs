use serde_json::{Value, json};

use super::*;

fn requested(value: &str, tls: Value) -> Result<Requests, RequestError> {
    let ingress = json!({"metadata": {"annotations": {ANNOTATION: value}}, "spec": {"tls": tls}});
    requests(&serde_json::from_value(ingress).unwrap())
}

#[test]
fn entries_of_one_secret_are_merged() {
    let tls = json!([
        {"secretName": "s", "hosts": ["b.test", "a.test"]},
        {"secretName": "s", "hosts": ["a.test", "c.test"]},
    ]);
    assert_eq!(
        Vec::from_iter(&requested("true", tls.clone()).unwrap()["s"]),
        ["a.test", "b.test", "c.test"]
    );
    assert!(requested("false", tls).unwrap().is_empty());
}

#[test]
fn invalid_requests_name_the_field() {
    let many: Vec<String> = (0..=MAX_HOSTS).map(|n| format!("h{n}.test")).collect();
    for (value, tls, expected) in [
        ("yes", json!([]), "metadata.annotations"),
        ("true", json!([]), "spec.tls: "),
        ("true", json!([{"hosts": ["a.test"]}]), "spec.tls[0]: "),
        ("true", json!([{"secretName": "s"}]), "spec.tls[0]: "),
        ("true", json!([{"secretName": "s", "hosts": ["*.a.test"]}]), "wildcard"),
        ("true", json!([{"secretName": "s", "hosts": many}]), "split the Ingress"),
    ] {
        let error = requested(value, tls).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn settings_need_a_directory_and_accepted_terms() {
    let of = |data: Value| Settings::of(&serde_json::from_value(json!({"data": data})).unwrap());
    let url = "https://ca.test/directory";
    assert!(of(json!({TERMS_KEY: "true"})).is_err());
    assert!(of(json!({DIRECTORY_KEY: url})).is_err());
    let plain = of(json!({DIRECTORY_KEY: url, TERMS_KEY: "true"})).unwrap();
    assert_eq!(plain.generation, fnv(format!("{url}\0\0\0true\0").as_bytes()));
    assert!(!Account::default().is_ready(&plain));
    let registered = of(json!({DIRECTORY_KEY: url, TERMS_KEY: "true", ACCOUNT_KEY: "{}"}));
    assert_eq!(registered.unwrap(), plain);
    let retried = of(json!({DIRECTORY_KEY: url, TERMS_KEY: "true", NONCE_KEY: "1"}));
    assert_ne!(retried.unwrap().generation, plain.generation);
}
