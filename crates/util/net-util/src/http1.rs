//! HTTP/1.1 client connections over an established stream. The functions differ in what keeps the
//! connection open. A failure of the connection is reported by the request or body in flight.

use std::error::Error;
use std::pin::pin;

use hyper::body::Body;
pub use hyper::client::conn::http1::SendRequest;
use hyper::client::conn::http1::handshake;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

/// Closes a connection when dropped, even in the middle of a response body.
pub type ConnectionGuard = AbortOnDropHandle<()>;

/// Starts a connection that supports upgrades. It stays open while the sender, a response body or
/// the upgraded stream is in use. Cancelling a request closes it.
///
/// # Errors
/// If the handshake fails.
pub async fn connect<S, B>(stream: S) -> hyper::Result<SendRequest<B>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (sender, connection) = handshake::<_, B>(TokioIo::new(stream)).await?;
    // Task "HTTP/1 connection": ends when the connection is closed or upgraded.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// Starts a connection without upgrades, which also closes when `stop` resolves or the guard is
/// dropped. `stop` is dropped when the connection closes, so it can hold a permit.
///
/// # Errors
/// If the handshake fails.
pub async fn connect_until<S, B>(
    stream: S,
    stop: impl Future<Output = ()> + Send + 'static,
) -> hyper::Result<(SendRequest<B>, ConnectionGuard)>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (sender, connection) = handshake::<_, B>(TokioIo::new(stream)).await?;
    // Task "guarded HTTP/1 connection": ends with the connection, `stop` or the guard.
    let task = tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = connection => {}
            () = stop => {}
        }
    });
    Ok((sender, AbortOnDropHandle::new(task)))
}

/// Sends one request and returns the response without reading its body. No task is spawned: the
/// connection closes as soon as this future completes or is dropped.
///
/// # Errors
/// If the connection fails or closes before a valid response head arrives.
pub async fn response_head<S>(stream: S, request: Request<String>) -> hyper::Result<Response<()>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (mut sender, connection) = handshake::<_, String>(TokioIo::new(stream)).await?;
    let mut response = pin!(sender.send_request(request));
    let response = tokio::select! {
        biased;
        response = &mut response => response,
        // The server closed the connection, but its response may have arrived first.
        _ = connection => response.await,
    };
    Ok(response?.map(drop))
}

#[cfg(test)]
#[path = "http1_test.rs"]
mod tests;
