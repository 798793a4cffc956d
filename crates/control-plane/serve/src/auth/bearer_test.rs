use axum::http::header::SEC_WEBSOCKET_PROTOCOL;

use super::*;

const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// The headers of a WebSocket handshake that offers these encoded tokens.
fn handshake(tokens: &[&str]) -> HeaderMap {
    let mut protocols = vec!["v5.channel.k8s.io".to_owned()];
    protocols.extend(tokens.iter().map(|token| format!("{TOKEN_PROTOCOL_PREFIX}{token}")));
    HeaderMap::from_iter([
        (UPGRADE, "WebSocket".parse().unwrap()),
        (SEC_WEBSOCKET_PROTOCOL, protocols.join(", ").parse().unwrap()),
    ])
}

#[test]
fn reads_token_from_websocket_subprotocol() {
    assert_eq!(token(&handshake(&["YS5iPz4"])).as_deref(), Some("a.b?>"));
}

#[test]
fn authorization_header_takes_precedence() {
    let mut headers = handshake(&["YQ"]);
    headers.insert(AUTHORIZATION, "bearer header".parse().unwrap());
    assert_eq!(token(&headers).as_deref(), Some("header"));
}

#[test]
fn ignores_malformed_or_multiple_subprotocol_tokens() {
    for tokens in [&[][..], &["YQ", "Yg"], &["YQ=="], &["_w"]] {
        assert_eq!(token(&handshake(tokens)), None, "{tokens:?}");
    }
    let mut plain = handshake(&["YQ"]);
    plain.remove(UPGRADE);
    assert_eq!(token(&plain), None);
}
