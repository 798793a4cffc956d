//! Headers of proxied requests and responses. Only listed headers pass, so a client's credentials
//! and its own `X-Remote-*` and `Impersonate-*` headers never reach an extension server.

use axum::http::header::{CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_serve::auth::User;

const REQUEST_HEADERS: &[&str] = &[
    "accept",
    "accept-encoding",
    "cache-control",
    "content-encoding",
    "content-type",
    "if-none-match",
    "user-agent",
];
const RESPONSE_HEADERS: &[&str] = &[
    "cache-control",
    "content-encoding",
    "content-type",
    "etag",
    "retry-after",
    "vary",
    "warning",
];

pub(super) fn for_backend(client: &HeaderMap, user: &User) -> Result<HeaderMap, String> {
    let mut headers = only(client, REQUEST_HEADERS);
    append(&mut headers, "x-remote-user", &user.name)?;
    if !user.uid.is_empty() {
        append(&mut headers, "x-remote-uid", &user.uid)?;
    }
    for group in &user.groups {
        append(&mut headers, "x-remote-group", group)?;
    }
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", utf8_percent_encode(key, NON_ALPHANUMERIC));
        for value in values {
            append(&mut headers, &name, value)?;
        }
    }
    Ok(headers)
}

pub(super) fn for_client(backend: &HeaderMap) -> HeaderMap {
    let mut headers = only(backend, RESPONSE_HEADERS);
    // A page from an extension server must not run with the origin of the API and the dashboard.
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers
}

fn only(headers: &HeaderMap, names: &[&str]) -> HeaderMap {
    let listed = headers.iter().filter(|(name, _)| names.contains(&name.as_str()));
    listed.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn append(headers: &mut HeaderMap, name: &str, value: &str) -> Result<(), String> {
    let invalid = || format!("the caller's identity cannot be sent as {name}: {value:?}");
    // The receiver trims header values, so it would see a different identity.
    if value.trim() != value {
        return Err(invalid());
    }
    let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
    let content = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
    headers.try_append(header, content).map(drop).map_err(|_| invalid())
}
