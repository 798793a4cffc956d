//! Docker availability check. It runs before anything is started, so that a missing daemon produces
//! a clear error.

use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;

/// Where it usually is.
pub const DEFAULT: &str = "unix:///var/run/docker.sock";
const PING_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

/// The daemon's address: the flag, DOCKER_HOST, or the usual socket.
#[must_use]
pub fn address(flag: Option<&str>) -> String {
    let given = flag.map(str::to_owned).or_else(|| std::env::var("DOCKER_HOST").ok());
    match given.filter(|text| !text.is_empty()) {
        Some(text) if text.starts_with('/') => format!("unix://{text}"),
        Some(text) => text,
        None => DEFAULT.to_owned(),
    }
}

/// Describes the failure if the daemon is on a local socket and does not answer. For other daemons,
/// the agents find out.
pub async fn unavailable(address: &str) -> Option<String> {
    let path = address.strip_prefix("unix://")?;
    let why = match timeout(PING_TIMEOUT, get(path, "/_ping")).await {
        Ok(Ok(text)) if text.starts_with("HTTP/1.") && text.split(' ').nth(1) == Some("200") => {
            return None;
        }
        Ok(Ok(_)) => "unexpected response to a ping".to_owned(),
        Ok(Err(e)) => e.to_string(),
        Err(_) => "no response within 5 s".to_owned(),
    };
    Some(format!("cannot reach Docker at {address}: {why}"))
}

/// The description of a daemon on a local socket; null if it gives none.
pub async fn info(path: &str) -> Value {
    let response = timeout(PING_TIMEOUT, get(path, "/info")).await.ok().and_then(Result::ok);
    let parse = |text: String| serde_json::from_str(text.split_once("\r\n\r\n")?.1).ok();
    response.and_then(parse).unwrap_or_default()
}

/// With HTTP/1.0, the response is not chunked, and ends with the connection.
async fn get(path: &str, route: &str) -> std::io::Result<String> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(format!("GET {route} HTTP/1.0\r\nHost: docker\r\n\r\n").as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
