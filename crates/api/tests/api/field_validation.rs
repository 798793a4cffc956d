//! Tests of how `fieldValidation` names unknown and duplicate fields.

use axum::http::Method;

use crate::custom::{definition, establish};
use crate::master::{Master, config_map};
use crate::rest::Http;

const JSON: &str = "application/json";
pub const APPLY: &str = "application/apply-patch+yaml";

/// Returns the status code, and the error message or else the warnings without their quoting.
pub async fn send(http: &Http, path: &str, media_type: &str, body: &str) -> (u16, String) {
    let method = if media_type == JSON { Method::POST } else { Method::PATCH };
    let request = http.request(method, path, &[("content-type", media_type)], body);
    let (head, answer) = http.answer(request).await;
    let warnings = head.headers.get_all("warning").iter();
    let warnings: String = warnings.map(|text| text.to_str().unwrap().replace('\\', "")).collect();
    (head.status.as_u16(), answer["message"].as_str().map_or(warnings, str::to_owned))
}

#[tokio::test]
async fn create_names_unknown_and_duplicate_fields() {
    let (_master, http) = Master::with_http().await;
    establish(&http, &definition("named.example.com")).await;
    let service = r#"{"metadata": {"name": "a", "tag": 1},
        "spec": {"colour": 1, "ports": [{"port": 1, "port": 2}]}}"#;
    let custom = r#"{"metadata": {"name": "a", "tag": 1},
        "spec": {"colour": 1, "size": 1, "size": 2}}"#;
    for (path, body, repeated) in [
        ("/api/v1/namespaces/default/services", service, "spec.ports[0].port"),
        ("/apis/named.example.com/v1/namespaces/default/boxes", custom, "spec.size"),
        ("/apis/named.example.com/v1beta1/namespaces/default/boxes", custom, "spec.size"),
    ] {
        let path = |validation: &str| format!("{path}?dryRun=All&fieldValidation={validation}");
        let fields = [
            r#"unknown field "metadata.tag""#.to_owned(),
            r#"unknown field "spec.colour""#.to_owned(),
            format!(r#"duplicate field "{repeated}""#),
        ];
        let (code, text) = send(&http, &path("Strict"), JSON, body).await;
        let wanted = format!("strict decoding error: {}", fields.join(", "));
        assert!(code == 400 && text.ends_with(&wanted), "{code} {text}");
        let (code, text) = send(&http, &path("Warn"), JSON, body).await;
        assert!(code == 201 && fields.iter().all(|one| text.contains(one)), "{code} {text}");
        assert_eq!(send(&http, &path("Ignore"), JSON, body).await, (201, String::new()));
    }
}

#[tokio::test]
async fn patch_names_duplicate_fields() {
    let (master, http) = Master::with_http().await;
    master.add(config_map("a", "1")).await;
    let body = r#"{"data": {"key": "2", "key": "3"}}"#;
    for (validation, wanted) in [("Strict", 400), ("Warn", 200)] {
        let path = format!("/api/v1/namespaces/default/configmaps/a?fieldValidation={validation}");
        let (code, text) = send(&http, &path, "application/merge-patch+json", body).await;
        assert!(code == wanted && text.contains(r#"duplicate field "data.key""#), "{code} {text}");
    }
}

#[tokio::test]
async fn strict_apply_names_undeclared_and_duplicate_fields() {
    let (_master, http) = Master::with_http().await;
    establish(&http, &definition("declared.example.com")).await;
    for version in ["v1", "v1beta1"] {
        let path = format!(
            "/apis/declared.example.com/{version}/namespaces/default/boxes/a\
             ?fieldManager=test&fieldValidation=Strict&dryRun=All"
        );
        for (body, wanted) in [
            ("colour: red\nspec: {size: 1}", ".colour: field not declared in schema"),
            ("metadata: {tag: a}\nspec: {size: 1}", ".metadata.tag: field not declared in schema"),
            ("spec:\n  size: 1\n  size: 2", r#"line 3: key "size" already set in map"#),
        ] {
            let (code, text) = send(&http, &path, APPLY, body).await;
            assert!(code == 400 && text.contains(wanted), "{code} {text}");
        }
        assert_eq!(send(&http, &path, APPLY, "spec: {size: 1}").await.0, 201);
    }
}
