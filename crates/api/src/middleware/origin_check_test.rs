use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Builder;

use super::*;

fn refused(request: Builder) -> bool {
    check(&request.body(()).unwrap()).is_err()
}

#[test]
fn accepts_only_loopback_host_names() {
    let to = |host: &str| refused(Request::get("/api").header(HOST, host));
    for host in ["127.0.0.1:7001", "127.8.0.2", "[::1]:7001", "localhost", "m1.LOCALHOST:80"] {
        assert!(!to(host), "{host}");
    }
    for host in ["evil.example:7001", "localhost.evil.example", "10.0.0.1", "[::2]:7001", ""] {
        assert!(to(host), "{host}");
    }
    assert!(!refused(Request::get("/api")), "no browser leaves it out");
    let call = Request::post("/quorate.v1.Objects/Get").header(HOST, "etcd");
    assert!(!refused(call.version(Version::HTTP_2)));
}

#[test]
fn rejects_cross_origin_requests() {
    let from = |origin: &str| {
        refused(Request::post("/api").header(HOST, "127.0.0.1:7001").header(ORIGIN, origin))
    };
    assert!(!from("http://127.0.0.1:7001"));
    for origin in ["http://evil.example", "http://127.0.0.1:8080", "https://127.0.0.1:7001", "null"]
    {
        assert!(from(origin), "{origin}");
    }
}
