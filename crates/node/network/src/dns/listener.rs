//! UDP and TCP listeners of the DNS server, and their handover to a successor on the same address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_objects::net::Ipv4Net;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::files::ZoneFile;
use super::query::PendingQuery;
use super::upstream::{MAX_UPSTREAM_QUERIES, Upstream, read_message, write_message};
use super::{MAX_MESSAGE_BYTES, Transport};

/// Maximum concurrent TCP connections. At most half can be waiting for upstream servers.
const MAX_CONNECTIONS: usize = 2 * MAX_UPSTREAM_QUERIES;
const BACKLOG: i32 = 128;
/// Timeout for receiving the next query, and for sending a response, over TCP.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// At shutdown, the UDP socket counts as drained after this time without a query.
const QUIET_PERIOD: Duration = Duration::from_millis(50);
/// Timeout for in-flight queries at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// The zone, the upstream forwarder, and the client addresses that are allowed to query.
pub struct Resolver {
    pub zone: Mutex<ZoneFile>,
    pub upstream: Upstream,
    pub pod_cidr: Ipv4Net,
    /// The machine's addresses. Docker masquerades the machine's own queries to one of them.
    pub local: Mutex<Vec<Ipv4Addr>>,
}

impl Resolver {
    /// Returns the client's IP if the client is allowed to query.
    fn allowed(&self, client: SocketAddr) -> Option<Ipv4Addr> {
        let IpAddr::V4(ip) = client.ip() else { return None };
        (self.pod_cidr.contains(ip) || self.local.lock().contains(&ip)).then_some(ip)
    }

    fn read(&self, bytes: &[u8], client: Ipv4Addr) -> Option<PendingQuery> {
        let zone = self.zone.lock().current();
        PendingQuery::read(bytes, client, &zone)
    }

    /// Returns the response, or `None` if the message is not a query or the upstream concurrency
    /// limit is reached.
    pub async fn answer(
        &self,
        bytes: &[u8],
        client: Ipv4Addr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let query = self.read(bytes, client)?;
        if !query.is_foreign() {
            return query.encode(transport);
        }
        let _permit = self.upstream.permit()?;
        query.forward(&self.upstream, transport).await
    }
}

/// Binds UDP and TCP with `SO_REUSEPORT`, so that the address can be shared with a running server.
pub fn bind(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let open = |kind: Type| -> io::Result<Socket> {
        let socket = Socket::new(Domain::IPV4, kind, None)?;
        socket.set_reuse_port(true)?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    let tcp = open(Type::STREAM)?;
    tcp.set_reuse_address(true)?;
    tcp.bind(&address.into())?;
    let udp = open(Type::DGRAM)?;
    udp.bind(&tcp.local_addr()?)?;
    tcp.listen(BACKLOG)?;
    Ok((UdpSocket::from_std(udp.into())?, TcpListener::from_std(tcp.into())?))
}

/// Serves until `stop`, and then answers the queries that have already arrived.
pub async fn serve(
    (udp, tcp): (UdpSocket, TcpListener),
    resolver: Arc<Resolver>,
    stop: impl Future<Output = ()>,
) {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let listener =
        Listener { udp: Arc::new(udp), resolver, connections, tasks: TaskTracker::new() };
    let mut buffer = vec![0; MAX_MESSAGE_BYTES];
    let mut stop = std::pin::pin!(stop);
    loop {
        tokio::select! {
            () = &mut stop => break,
            received = listener.udp.recv_from(&mut buffer) => {
                if let Ok((length, from)) = received {
                    listener.datagram(&buffer[..length], from).await;
                }
            }
            accepted = tcp.accept() => {
                if let Ok((stream, from)) = accepted {
                    listener.connection(stream, from);
                }
            }
        }
    }
    if let Ok(Err(error)) = timeout(DRAIN_TIMEOUT, listener.drain(tcp, &mut buffer)).await {
        debug!(%error, "failed to drain the DNS server");
    }
}

struct Listener {
    udp: Arc<UdpSocket>,
    resolver: Arc<Resolver>,
    connections: Arc<Semaphore>,
    tasks: TaskTracker,
}

impl Listener {
    /// Cluster names are answered at once, whatever the state of the upstream servers.
    async fn datagram(&self, bytes: &[u8], from: SocketAddr) {
        let Some(client) = self.resolver.allowed(from) else { return };
        let Some(query) = self.resolver.read(bytes, client) else { return };
        if !query.is_foreign() {
            if let Some(response) = query.encode(Transport::Udp) {
                let _ = self.udp.send_to(&response, from).await;
            }
            return;
        }
        let Some(permit) = self.resolver.upstream.permit() else { return };
        let (resolver, udp) = (Arc::clone(&self.resolver), Arc::clone(&self.udp));
        // Task "dns query": if it fails, the client retries.
        self.tasks.spawn(async move {
            if let Some(response) = query.forward(&resolver.upstream, Transport::Udp).await {
                let _ = udp.send_to(&response, from).await;
            }
            drop(permit);
        });
    }

    fn connection(&self, stream: TcpStream, from: SocketAddr) {
        let Some(client) = self.resolver.allowed(from) else { return };
        let Ok(permit) = Arc::clone(&self.connections).try_acquire_owned() else { return };
        let resolver = Arc::clone(&self.resolver);
        // Task "dns connection": ends when the connection is idle or broken.
        self.tasks.spawn(async move {
            if let Err(error) = serve_tcp(stream, client, &resolver).await {
                debug!(%error, "DNS connection closed");
            }
            drop(permit);
        });
    }

    /// Closing a socket discards its queue, so both queues are emptied first.
    async fn drain(&self, tcp: TcpListener, buffer: &mut [u8]) -> io::Result<()> {
        // A connected socket gets no more datagrams from clients, but can still send to them.
        self.udp.connect(self.udp.local_addr()?).await?;
        let tcp = tcp.into_std()?;
        let queued: Vec<_> =
            std::iter::from_fn(|| tcp.accept().ok()).take(MAX_CONNECTIONS).collect();
        drop(tcp);
        for (stream, from) in queued {
            stream.set_nonblocking(true)?;
            self.connection(TcpStream::from_std(stream)?, from);
        }
        loop {
            let received = timeout(QUIET_PERIOD, self.udp.recv_from(buffer)).await;
            let Ok(Ok((length, from))) = received else { break };
            self.datagram(&buffer[..length], from).await;
        }
        self.tasks.close();
        self.tasks.wait().await;
        Ok(())
    }
}

async fn serve_tcp(mut stream: TcpStream, client: Ipv4Addr, resolver: &Resolver) -> io::Result<()> {
    loop {
        let query = timeout(IDLE_TIMEOUT, read_message(&mut stream)).await??;
        let Some(response) = resolver.answer(&query, client, Transport::Tcp).await else {
            return Ok(());
        };
        timeout(IDLE_TIMEOUT, write_message(&mut stream, &response)).await??;
    }
}
