use super::*;

#[tokio::test]
async fn credentials_are_scoped_to_their_registry() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.json");
    assert!(find(&file, "busybox").await.is_none());
    // The `auth` values are "hub:p" and "own:p" in base64.
    let config = serde_json::json!({"auths": {
        "https://index.docker.io/v1/": {"auth": "aHViOnA="},
        "host:5000": {"auth": "b3duOnA="},
    }});
    std::fs::write(&file, config.to_string()).unwrap();
    for (image, user) in [
        ("busybox:1", Some("hub")),
        ("docker.io/team/a", Some("hub")),
        ("host:5000/a:1", Some("own")),
        ("host:5001/a:1", None),
        ("other.example/a", None),
    ] {
        let found = find(&file, image).await.and_then(|found| found.username);
        assert_eq!(found.as_deref(), user, "{image}");
    }
}

#[test]
fn creds_store_is_the_fallback_helper() {
    let config = serde_json::json!({"credsStore": "ecr-login", "credHelpers": {"A.org": "own", "b.org": ""}});
    assert_eq!(helper_of(&config, "a.org"), Some("own"));
    assert_eq!(helper_of(&config, "b.org"), None);
    assert_eq!(helper_of(&config, "c.org"), Some("ecr-login"));
}

#[test]
fn parses_helper_password_or_token() {
    let password = from_helper(br#"{"Username": "u", "Secret": "s"}"#).unwrap();
    assert_eq!(password.password.as_deref(), Some("s"));
    let token = from_helper(br#"{"Username": "<token>", "Secret": "s"}"#).unwrap();
    assert_eq!((token.username, token.identitytoken.as_deref()), (None, Some("s")));
}

#[tokio::test]
async fn malformed_entry_does_not_affect_others() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = r#"{"Auths": {"a.org": {"auth": "!"}, "b.org": {"Auth": "b3duOnA"}}}"#;
    std::fs::write(&file, config).unwrap();
    assert!(read(file.path(), "a.org").await.is_err());
    assert_eq!(find(file.path(), "b.org/app").await.unwrap().username.as_deref(), Some("own"));
}
