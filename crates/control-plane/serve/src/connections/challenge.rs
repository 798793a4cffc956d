//! Responder for ACME's HTTP-01 challenges. Ingress controllers forward them in plain HTTP to the
//! TLS port, where the first byte tells them from a handshake.
//!
//! The answer is the token and the hash of the account's public key, so it needs no state, and is
//! useless to anybody without the private key. Such a connection reaches no other handler.

use std::convert::Infallible;
use std::sync::Arc;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_host::Stream;
use quorate_objects::acme::CHALLENGE_PATH;

const MAX_REQUEST_BYTES: usize = 16 * 1024;
const MAX_TOKEN_BYTES: usize = 256;

/// Returns the thumbprint of the cluster's ACME account, if ACME is enabled.
pub type Thumbprint = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// Waits for the client's first byte. Returns the thumbprint if that begins a plain `GET`.
pub(super) async fn detect(stream: &Stream, thumbprint: &Thumbprint) -> Option<String> {
    stream.peek_byte().await.filter(|byte| *byte == b'G').and_then(|_| thumbprint())
}

/// Answers one request and closes the connection.
pub(super) async fn answer(stream: Stream, thumbprint: String) -> hyper::Result<()> {
    let service = service_fn(move |request: Request<Incoming>| {
        std::future::ready(Ok::<_, Infallible>(response(request.uri().path(), &thumbprint)))
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(MAX_REQUEST_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    connection.await
}

fn response(path: &str, thumbprint: &str) -> Response<String> {
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let token = path.strip_prefix(CHALLENGE_PATH).filter(|token| {
        (1..=MAX_TOKEN_BYTES).contains(&token.len()) && token.bytes().all(is_base64url)
    });
    let (status, body) = match token {
        Some(token) => (StatusCode::OK, format!("{token}.{thumbprint}")),
        None => (StatusCode::NOT_FOUND, "this port serves HTTPS\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_tokens_are_answered() {
        let of = |token: &str| response(&format!("{CHALLENGE_PATH}{token}"), "hash");
        assert_eq!(of("a-B_1").body(), "a-B_1.hash");
        for token in ["", "<b>", "a/b", "../../api", "a".repeat(MAX_TOKEN_BYTES + 1).as_str()] {
            assert_eq!(of(token).status(), StatusCode::NOT_FOUND, "{token}");
        }
        assert_eq!(response("/healthz", "hash").status(), StatusCode::NOT_FOUND);
    }
}
