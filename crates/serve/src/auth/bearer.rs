//! Extraction of the bearer token from a request's headers.
//!
//! A browser cannot set `Authorization` on a WebSocket. As in Kubernetes, it may send the token as
//! an extra subprotocol instead.

use std::borrow::Cow;

use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_pod_streams::TOKEN_PROTOCOL_PREFIX;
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
    if !upgrade.as_bytes().eq_ignore_ascii_case(b"websocket") && upgrade != LINK_PROTOCOL {
        return None;
    }
    let mut tokens = headers
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|line| line.split(','))
        .filter_map(|protocol| protocol.trim().strip_prefix(TOKEN_PROTOCOL_PREFIX));
    let (Some(encoded), None) = (tokens.next(), tokens.next()) else { return None };
    String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

#[cfg(test)]
#[path = "bearer_test.rs"]
mod tests;
