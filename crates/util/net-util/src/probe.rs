//! TCP probe of an unresponsive server. The kernel completes handshakes however busy the process
//! is, so a probe distinguishes a host that is down from a server that is slow.

use std::io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
use std::time::Duration;

use quorate_host::Stream;
use tonic::transport::Uri;

/// What comes of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// Somebody listens.
    Open,
    /// The machine says that nobody listens.
    Closed,
    /// The machine says nothing.
    Unreachable,
    /// The trouble is here, or the URL names no port.
    Unknown,
}

impl ProbeResult {
    /// Connects to the host and port of `url`, and hangs up. Takes `timeout` at most.
    pub async fn probe(url: &Uri, timeout: Duration) -> Self {
        let (Some(host), Some(port)) = (url.host(), url.port_u16()) else { return Self::Unknown };
        let connect = Stream::connect(host, port);
        let connected = tokio::time::timeout(timeout, connect).await;
        match connected.map(|stream| stream.map_err(|error| error.kind())) {
            Ok(Ok(_)) => Self::Open,
            Ok(Err(ConnectionRefused)) => Self::Closed,
            Ok(Err(HostUnreachable | NetworkUnreachable)) | Err(_) => Self::Unreachable,
            Ok(Err(_)) => Self::Unknown,
        }
    }
}
