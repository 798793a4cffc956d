use super::*;

#[test]
fn base64_channels_are_text() {
    let framing = Framing::of("v4.base64.channel.k8s.io");
    let (binary, text) = (Bytes::from_static(b"\x01hi"), Message::Text("1aGk=".into()));
    assert_eq!(framing.encode(binary.clone()), text);
    assert_eq!(framing.decode(text), Some(binary));
    for malformed in ["", "1!"] {
        assert_eq!(framing.decode(Message::Text(malformed.into())), None);
    }
}

#[test]
fn a_token_is_not_a_subprotocol() {
    let token = HeaderValue::from_static("base64url.bearer.authorization.k8s.io.dA");
    let mut headers = HeaderMap::from_iter([(SEC_WEBSOCKET_PROTOCOL, token)]);
    assert_eq!(offered(&headers), [NO_PROTOCOL]);
    headers.append(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("b, a"));
    assert_eq!(offered(&headers), ["b", "a"]);
    assert_eq!(protocol_token(&headers).as_deref(), Some("t"));
}
