use super::*;

#[test]
fn parses_target_name_and_optional_port() {
    for (text, wanted) in [
        ("web", Some((false, "web", ""))),
        ("web:80", Some((false, "web", "80"))),
        (":web:http", Some((false, "web", "http"))),
        ("http:web:", Some((false, "web", ""))),
        ("https:web:443", Some((true, "web", "443"))),
        ("ftp:web:21", None),
        ("a:b:c:d", None),
    ] {
        assert_eq!(parse_target(text).ok(), wanted, "{text}");
    }
}

#[test]
fn strips_hop_by_hop_and_credential_headers() {
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("connection", "X-Hop, keep-alive"),
        ("x-hop", "1"),
        ("transfer-encoding", "chunked"),
        ("authorization", "Bearer secret"),
        ("sec-websocket-protocol", "base64url.bearer.authorization.k8s.io.c2VjcmV0"),
        ("impersonate-user", "jane"),
        ("x-own", "2"),
    ] {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    let headers = for_pod(headers, &Uri::from_static("https://master:7001/"));
    let mut names: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
    names.sort_unstable();
    assert_eq!(names, ["host", "x-own"]);
}

#[test]
fn prefixes_absolute_redirects_with_proxy_path() {
    for (given, wanted) in
        [("/login", "/base/proxy/login"), ("next", "next"), ("//other/x", "//other/x")]
    {
        let mut headers = HeaderMap::from_iter([(LOCATION, HeaderValue::from_static(given))]);
        rewrite_location(&mut headers, "/base/proxy");
        assert_eq!(headers[LOCATION], wanted);
    }
}

#[test]
fn pod_cannot_disable_csp_sandbox() {
    let mut headers = HeaderMap::new();
    headers.insert(CONNECTION, HeaderValue::from_static("content-security-policy"));
    headers.insert("clear-site-data", HeaderValue::from_static("\"*\""));
    for_client(&mut headers, "/base/proxy");
    assert_eq!(headers.len(), 1, "{headers:?}");
    assert_eq!(headers[CONTENT_SECURITY_POLICY], SANDBOX);
}
