use super::*;

#[test]
fn accepts_only_the_kubelet_port() {
    for target in ["n1", "n1:", "n1:10250", "https:n1:10250", "https:n1:"] {
        assert_eq!(node_name(target).ok(), Some("n1"), "{target}");
    }
    for target in ["n1:9100", "ftp:n1:10250", "https:n1:10250:1"] {
        assert_eq!(node_name(target).err().unwrap().code, StatusCode::BAD_REQUEST, "{target}");
    }
}

#[test]
fn serves_only_read_only_endpoints() {
    let find = |path: &str| endpoint(&format!("/api/v1/nodes/n1/proxy{path}"));
    assert_eq!(find("/metrics/cadvisor").ok().unwrap().0, "metrics/cadvisor");
    assert_eq!(
        find("/stats/summary/").ok(),
        Some(("stats/summary".to_owned(), "application/json"))
    );
    for path in ["", "/", "/logsx", "//logs", "/metrics/../logs", "/%256cogs", "/metrics/probes"] {
        let error = find(path).err().unwrap();
        assert_eq!(error.code, StatusCode::NOT_FOUND);
        assert!(error.message.contains("metrics/resource"), "{}", error.message);
    }
}

#[test]
fn pods_redirect_to_the_list() {
    let response = pods_of("n1&x");
    assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT);
    assert_eq!(response.headers()["location"], "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1%26x");
}

#[test]
fn log_responses_must_be_complete() {
    let content = |bytes: &[u8]| log_content(bytes.to_vec(), "n1", "logs/a").map_err(|e| e.code);
    assert_eq!(content(b"line\xff"), Ok(b"line".to_vec()));
    assert_eq!(content(b"\xfe"), Err(StatusCode::NOT_FOUND));
    assert_eq!(content(b"li"), Err(StatusCode::INTERNAL_SERVER_ERROR));
}
