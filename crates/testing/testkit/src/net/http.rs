//! Minimal HTTP client: one request per connection.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Why a request failed. The difference matters: a client may try another address after
/// `Connect`, as nothing was sent yet.
#[derive(Debug)]
pub enum HttpError {
    /// No connection came about.
    Connect(String),
    /// The connection broke, or the answer was wrong or late.
    Answer(String),
}

impl std::fmt::Display for HttpError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Connect(reason) => write!(f, "failed to connect: {reason}"),
            Self::Answer(reason) => write!(f, "request failed: {reason}"),
        }
    }
}

impl std::error::Error for HttpError {}

/// Requests `path` over a new connection and returns the body of a 200 answer.
///
/// # Errors
/// Says whether the connection or the answer failed.
pub async fn get(address: SocketAddr, path: &str, limit: Duration) -> Result<String, HttpError> {
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    body(&send(address, &request, limit).await?, "200")
}

/// Posts a URL-encoded form over a new connection, and expects the redirect 303.
pub async fn post_form(
    address: SocketAddr,
    path: &str,
    form: &str,
    limit: Duration,
) -> Result<(), HttpError> {
    let request = format!(
        "POST {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    );
    body(&send(address, &request, limit).await?, "303").map(drop)
}

async fn send(address: SocketAddr, request: &str, limit: Duration) -> Result<String, HttpError> {
    let mut stream = match tokio::time::timeout(limit, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return Err(HttpError::Connect(error.to_string())),
        Err(_) => return Err(HttpError::Connect(format!("no connection within {limit:?}"))),
    };
    match tokio::time::timeout(limit, exchange(&mut stream, request)).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(HttpError::Answer(error.to_string())),
        Err(_) => Err(HttpError::Answer(format!("no response within {limit:?}"))),
    }
}

async fn exchange(stream: &mut TcpStream, request: &str) -> std::io::Result<String> {
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

fn body(answer: &str, expected_status: &str) -> Result<String, HttpError> {
    let Some((head, body)) = answer.split_once("\r\n\r\n") else {
        return Err(HttpError::Answer(format!("response truncated after {} bytes", answer.len())));
    };
    let status = head.lines().next().unwrap_or_default();
    if status.split(' ').nth(1) != Some(expected_status) {
        return Err(HttpError::Answer(status.to_owned()));
    }
    Ok(body.to_owned())
}

#[cfg(test)]
#[path = "http_test.rs"]
mod tests;
