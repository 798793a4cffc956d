use super::*;
use crate::docker::spec::split_reference;

#[test]
fn references_split_into_repository_and_tag() {
    assert_eq!(split_reference("busybox"), ("busybox", "latest"));
    assert_eq!(split_reference("a/b:1.2"), ("a/b", "1.2"));
    assert_eq!(split_reference("localhost:5000/b"), ("localhost:5000/b", "latest"));
    assert_eq!(split_reference("localhost:5000/b:x"), ("localhost:5000/b", "x"));
    assert_eq!(split_reference("a@sha256:00"), ("a", "sha256:00"));
}

#[tokio::test]
async fn missing_socket_error_has_path_and_remedy() {
    let error = Adapter::connect("unix:///nowhere/docker.sock").await.err().unwrap().to_string();
    assert!(error.contains("/nowhere/docker.sock"), "{error}");
    assert!(error.contains("start Docker"), "{error}");
}

#[test]
fn negotiates_newest_common_api_version() {
    let select = |oldest: &str, newest: &str| {
        common_api(&SystemVersion {
            min_api_version: Some(oldest.into()),
            api_version: Some(newest.into()),
            ..Default::default()
        })
    };
    assert_eq!(select("1.12", "1.41"), Ok((1, 41)));
    assert_eq!(select("1.44", "1.100"), Ok(NEWEST_API));
    assert!(select("1.12", "1.40").unwrap_err().to_string().contains("Docker 20.10 or later"));
    assert!(select("1.99", "1.100").unwrap_err().to_string().contains("upgrade Quorate"));
}
