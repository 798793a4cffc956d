//! Request classification: how a request can survive its master. It grants nothing; masters parse and
//! authorize each request themselves.

use std::borrow::Cow;

use axum::http::header::{CONTENT_TYPE, UPGRADE};
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use percent_encoding::percent_decode_str;
use quorate_pod_streams::is_websocket;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Read,
    /// A write that an idempotency key covers.
    Write,
    Watch,
    Pod(PodRoute),
    /// It is not known to be safe to repeat.
    Opaque,
    Grpc,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodRoute {
    Log,
    /// Exec or attach.
    Command,
    PortForward,
}

impl Route {
    pub fn of(request: &Parts) -> Self {
        let Parts { method, uri, headers, .. } = request;
        if headers
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
        {
            return Self::Grpc;
        }
        let segments = uri.path().trim_matches('/').split('/');
        let segments: Vec<_> =
            segments.map(|it| percent_decode_str(it).decode_utf8_lossy()).collect();
        let segments: Vec<&str> = segments.iter().map(AsRef::as_ref).collect();
        let resource = match &segments[..] {
            ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest,
            _ => &[],
        };
        let has_watch_prefix = matches!(resource, ["watch", _, ..]);
        let resource = match resource {
            ["namespaces", _, rest @ ..] if !rest.is_empty() => rest,
            resource => resource,
        };
        let is_core = segments.first() == Some(&"api");
        match resource {
            ["pods", _, "exec" | "attach"] if is_core => Self::Pod(PodRoute::Command),
            ["pods", _, "portforward"] if is_core => Self::Pod(PodRoute::PortForward),
            _ if headers.contains_key(UPGRADE) && !is_websocket(headers) => Self::Opaque,
            ["pods", _, "log"] if is_core && method == Method::GET => Self::Pod(PodRoute::Log),
            _ if method == Method::GET && has_watch_prefix => Self::Watch,
            [_, _, "proxy", ..] => Self::Opaque,
            _ if method == Method::GET && flag(uri, "watch") => Self::Watch,
            _ if is_websocket(headers) => Self::Opaque,
            _ if method.is_safe() => Self::Read,
            [] => Self::Opaque,
            [_collection] if method == Method::DELETE => Self::Opaque,
            _ => Self::Write,
        }
    }
}

/// All values of a query parameter.
pub(super) fn values<'a>(uri: &'a Uri, name: &'a str) -> impl Iterator<Item = Cow<'a, str>> {
    let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    pairs.filter_map(move |(key, value)| (key == name).then_some(value))
}

/// A boolean query parameter. The master refuses an invalid one.
pub(super) fn flag(uri: &Uri, name: &str) -> bool {
    values(uri, name).next().is_some_and(|value| !value.starts_with(['0', 'f', 'F']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_covered_requests_are_repeatable() {
        for (method, uri, expected) in [
            ("GET", "/findings/history?sinceSeconds=60", Route::Read),
            ("GET", "/version", Route::Read),
            ("GET", "/api/v1/pods?watch=false", Route::Read),
            ("GET", "/api/v1/pods?watch", Route::Watch),
            ("GET", "/api/v1/watch/nodes/proxy", Route::Watch),
            ("GET", "/apis/apps/v1/watch/namespaces/a/deployments", Route::Watch),
            ("GET", "/api/v1/namespaces/watch/pods", Route::Read),
            ("DELETE", "/api/v1/namespaces/proxy", Route::Write),
            ("PUT", "/api/v1/namespaces/a/finalize", Route::Write),
            ("POST", "/apis/apps/v1/namespaces/a/deployments", Route::Write),
            ("DELETE", "/apis/apps/v1/namespaces/a/deployments/", Route::Opaque),
            ("POST", "/api/v1/namespaces/a/pods/p/%70roxy/pay", Route::Opaque),
            ("GET", "/api/v1/namespaces/a/services/s/proxy/?watch=1", Route::Opaque),
            ("POST", "/v3/kv/put", Route::Opaque),
            ("GET", "/api/v1/namespaces/a/pods/exec", Route::Read),
            ("GET", "/api/v1/namespaces/a/pods/p/exec", Route::Pod(PodRoute::Command)),
        ] {
            let request = axum::http::Request::builder().method(method).uri(uri).body(()).unwrap();
            assert_eq!(Route::of(&request.into_parts().0), expected, "{method} {uri}");
        }
    }
}
