//! Watches and logs over WebSocket. The proxy serves the socket itself and makes the ordinary request,
//! which can move to another master.

use std::future::pending;

use axum::http::header::{
    AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use quorate_pod_streams::{BodySocket, protocol_token};

use super::error::ProxyError;
use super::route::{PodRoute, Route};

/// Takes the WebSocket handshake, if there is one, out of the request for a watch or a log.
pub(super) async fn take(
    request: &mut Parts,
    route: Route,
) -> Result<Option<BodySocket>, ProxyError> {
    let socket = match route {
        Route::Watch => BodySocket::for_watch(request).await,
        Route::Pod(PodRoute::Log) => BodySocket::for_log(request).await,
        _ => Ok(None),
    };
    let socket = socket.map_err(|error| ProxyError::BadRequest(error.to_string()))?;
    if socket.is_none() {
        return Ok(None);
    }
    let headers = &mut request.headers;
    if let Some(token) = protocol_token(headers)
        && let Ok(bearer) = HeaderValue::try_from(format!("Bearer {token}"))
    {
        headers.entry(AUTHORIZATION).or_insert(bearer);
    }
    for name in [
        CONNECTION,
        UPGRADE,
        SEC_WEBSOCKET_EXTENSIONS,
        SEC_WEBSOCKET_KEY,
        SEC_WEBSOCKET_PROTOCOL,
        SEC_WEBSOCKET_VERSION,
    ] {
        headers.remove(name);
    }
    Ok(socket)
}

/// Moves a successful response to the socket. A refusal stays an HTTP response.
pub(super) fn deliver(response: Response, socket: Option<BodySocket>) -> Response {
    match socket {
        Some(socket) if response.status() == StatusCode::OK => {
            socket.serve(response.into_body(), pending())
        }
        _ => response,
    }
}
