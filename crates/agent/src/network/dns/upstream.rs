//! DNS forwarder: sends queries to the servers in the node's `resolv.conf`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::debug;

use super::{MAX_MESSAGE_BYTES, Transport, resolv_conf};

/// Concurrent upstream queries; further ones are dropped.
pub const MAX_UPSTREAM_QUERIES: usize = 256;
/// Timeout of a query to one upstream server.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(3);

/// The node's own DNS servers.
pub struct Upstream {
    config: PathBuf,
    port: u16,
    /// This server's address. The node may list it, but forwarding to it would be a loop.
    own: IpAddr,
    permits: Arc<Semaphore>,
}

impl Upstream {
    /// The servers that the file `config` lists, at `port`.
    pub fn new(config: PathBuf, port: u16, own: IpAddr) -> Self {
        Self { config, port, own, permits: Arc::new(Semaphore::new(MAX_UPSTREAM_QUERIES)) }
    }

    /// A permit for one query, unless too many are in flight.
    pub fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    fn servers(&self) -> Vec<SocketAddr> {
        // Read in place: the file is tiny, and the process has no thread pool.
        let config = resolv_conf::parse(&std::fs::read_to_string(&self.config).unwrap_or_default());
        let ips = config.servers.iter().filter_map(|server| server.parse::<IpAddr>().ok());
        ips.filter(|ip| *ip != self.own).map(|ip| SocketAddr::new(ip, self.port)).collect()
    }

    /// Tries the servers in order, and returns the first response.
    pub async fn forward(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        for server in self.servers() {
            let asked = async {
                match transport {
                    Transport::Udp => ask_udp(server, query).await,
                    Transport::Tcp => ask_tcp(server, query).await,
                }
            };
            match tokio::time::timeout(UPSTREAM_TIMEOUT, asked).await {
                Ok(Ok(response)) => return Some(response),
                Ok(Err(error)) => debug!(%server, %error, "failed to query upstream DNS server"),
                Err(_) => debug!(%server, "upstream DNS query timed out"),
            }
        }
        None
    }
}

/// One exchange over UDP, without a timeout.
pub async fn ask_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut buffer = vec![0; MAX_MESSAGE_BYTES];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // The ID must match.
        if buffer[..length].get(..2) == query.get(..2) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

/// One exchange over TCP, without a timeout.
pub async fn ask_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    write_message(&mut stream, query).await?;
    read_message(&mut stream).await
}

/// Reads a length-prefixed message.
pub async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes a length-prefixed message in one piece, so that Nagle's algorithm does not delay it.
pub async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    let framed = [&length.to_be_bytes()[..], message].concat();
    stream.write_all(&framed).await
}
