//! DNS forwarder: tries the servers in the node's `resolv.conf` in order, with those that are down
//! last.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::net::if_::if_nametoindex;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::debug;

use super::cache::Cache;
use super::health::Health;
use super::{MAX_MESSAGE_BYTES, Transport, loopback, resolv_conf};

/// Maximum concurrent upstream queries; further queries are dropped.
pub const MAX_UPSTREAM_QUERIES: usize = 256;
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of servers used from one file.
const MAX_SERVERS: usize = 8;
/// Lists the servers behind systemd-resolved's stub.
const RESOLVED_UPLINKS: &str = "/run/systemd/resolve/resolv.conf";

/// The node's own DNS servers.
pub struct Upstream {
    config: PathBuf,
    uplinks: PathBuf,
    port: u16,
    /// This server's address. The node may list it, but forwarding to it would be a loop.
    own: IpAddr,
    permits: Arc<Semaphore>,
    health: Arc<Mutex<Health>>,
    /// The response cache, and the server list for which it is valid.
    cache: Mutex<(Vec<SocketAddr>, Cache)>,
}

impl Upstream {
    /// Creates a forwarder to `port` on the servers listed in the file `config`.
    pub fn new(config: PathBuf, port: u16, own: IpAddr) -> Self {
        Self {
            config,
            uplinks: RESOLVED_UPLINKS.into(),
            port,
            own,
            permits: Arc::new(Semaphore::new(MAX_UPSTREAM_QUERIES)),
            health: Arc::default(),
            cache: Mutex::default(),
        }
    }

    /// A permit for one query, unless too many are in flight.
    pub fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    fn servers(&self, file: &Path) -> Vec<SocketAddr> {
        // A blocking read is fine: the file is tiny, and the process has no thread pool.
        let config = resolv_conf::parse(&std::fs::read_to_string(file).unwrap_or_default());
        let servers = config.servers.iter().filter_map(|server| parse_server(server, self.port));
        servers.filter(|server| server.ip() != self.own).take(MAX_SERVERS).collect()
    }

    /// Returns the response from the cache, or from the first server that responds.
    pub async fn forward(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let servers = self.servers(&self.config);
        if let Some(response) = self.cached(&servers, query, transport) {
            return Some(response);
        }
        let (server, mut response) = self.ask_in_turn(servers, query, transport).await?;
        let hostname = || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        if server.ip().is_loopback()
            && let Some(stripped) = loopback::without_node(&response, hostname)
        {
            // The servers behind the local resolver may know the node's real address.
            let direct = self.ask_in_turn(self.servers(&self.uplinks), query, transport).await;
            response = match direct {
                Some((_, direct)) => loopback::without_node(&direct, hostname).unwrap_or(direct),
                None => stripped,
            };
        }
        self.cache.lock().1.insert(query, transport, &response, Instant::now());
        Some(response)
    }

    /// Looks a query up in the cache, which is emptied when the servers change.
    fn cached(
        &self,
        servers: &[SocketAddr],
        query: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let mut cache = self.cache.lock();
        if cache.0.as_slice() != servers {
            *cache = (servers.to_vec(), Cache::default());
        }
        cache.1.get(query, transport, Instant::now())
    }

    /// Tries the servers in order, and returns the first one that responds, with its response.
    async fn ask_in_turn(
        &self,
        mut servers: Vec<SocketAddr>,
        query: &[u8],
        transport: Transport,
    ) -> Option<(SocketAddr, Vec<u8>)> {
        let due = self.health.lock().order(&mut servers, transport, Instant::now());
        for server in due {
            let (health, query) = (Arc::clone(&self.health), query.to_vec());
            // Task "dns probe": no client waits for it.
            tokio::spawn(async move {
                if ask(server, &query, transport).await.is_some() {
                    health.lock().responded(server, transport);
                }
            });
        }
        for (index, &server) in servers.iter().enumerate() {
            let Some(response) = ask(server, query, transport).await else { continue };
            // Mark the earlier servers as down only once a later one responds, because some names
            // time out on every server.
            let mut health = self.health.lock();
            health.responded(server, transport);
            for silent in &servers[..index] {
                health.failed(*silent, transport, Instant::now());
            }
            return Some((server, response));
        }
        None
    }
}

/// Parses an address that may have a scope, as in `fe80::1%eth0` or `fe80::1%2`.
fn parse_server(text: &str, port: u16) -> Option<SocketAddr> {
    let Some((ip, scope)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, port));
    };
    let scope = scope.parse::<u32>().ok().or_else(|| if_nametoindex(scope).ok())?;
    Some(SocketAddr::V6(SocketAddrV6::new(ip.parse().ok()?, port, 0, scope)))
}

/// Sends one query, with a timeout. It uses a random ID, so that a pod cannot forge a response to
/// its own query and poison the cache.
async fn ask(server: SocketAddr, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let id = *query.first_chunk::<2>()?;
    let mut sent = query.to_vec();
    *sent.first_chunk_mut::<2>()? = rand::random::<u16>().to_be_bytes();
    let asked = async {
        match transport {
            Transport::Udp => ask_udp(server, &sent).await,
            Transport::Tcp => ask_tcp(server, &sent).await,
        }
    };
    match tokio::time::timeout(UPSTREAM_TIMEOUT, asked).await {
        Ok(Ok(mut response)) => {
            *response.first_chunk_mut::<2>()? = id;
            return Some(response);
        }
        Ok(Err(error)) => debug!(%server, %error, "failed to query upstream DNS server"),
        Err(_) => debug!(%server, "upstream DNS query timed out"),
    }
    None
}

/// Sends one query over UDP, without a timeout.
pub async fn ask_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut buffer = vec![0; MAX_MESSAGE_BYTES];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // Ignore responses whose ID differs from the query's.
        if buffer[..length].get(..2) == query.get(..2) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

/// Sends one query over TCP, without a timeout.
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

#[cfg(test)]
#[path = "upstream_test.rs"]
mod tests;
