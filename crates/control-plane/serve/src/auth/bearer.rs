//! Extraction of the bearer token from a request's headers.
//!
//! A browser cannot set `Authorization` on a WebSocket. As in Kubernetes, it may send the token as
//! an extra subprotocol instead.

use std::borrow::Cow;

use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, UPGRADE};
use quorate_pod_streams::{is_websocket, protocol_token};
use quorate_proto::failover::LINK_PROTOCOL;

/// The token from the `Authorization` header, falling back to the WebSocket subprotocol.
pub(super) fn token(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    from_authorization(headers).map(Cow::from).or_else(|| from_subprotocol(headers).map(Cow::from))
}

fn from_authorization(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim()).filter(|token| !token.is_empty())
}

fn from_subprotocol(headers: &HeaderMap) -> Option<String> {
    let upgrade = headers.get(UPGRADE)?;
    if is_websocket(headers) || upgrade == LINK_PROTOCOL { protocol_token(headers) } else { None }
}

#[cfg(test)]
#[path = "bearer_test.rs"]
mod tests;
