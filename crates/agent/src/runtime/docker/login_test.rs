#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::*;

#[tokio::test]
async fn credentials_go_only_to_their_registry() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.json");
    assert!(find(&file, "busybox").await.is_none());
    // "hub:p" and "own:p".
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
