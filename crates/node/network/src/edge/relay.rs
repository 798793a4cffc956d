//! The relay's connections: limits, the PROXY protocol header, and the copying of bytes.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use quorate_netlink::netns::Namespace;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt as _;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::SOURCE;
use super::files::{Backend, Routes};

const MAX_CONNECTIONS: usize = 8192;
/// One client can choose any address of a /64.
const MAX_CONNECTIONS_PER_NETWORK: usize = 512;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Finds visitors that have vanished. Idle ones are left to Traefik's timeouts.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How long a visitor may send after Traefik has closed. A reset could discard the response.
const LINGER: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Relay {
    pub routes: Mutex<Routes>,
    /// Why the last admitted visitor was not served.
    pub failure: Mutex<Option<String>>,
    /// The listeners and the connections.
    pub tasks: TaskTracker,
    /// Open connections by /64.
    networks: Mutex<HashMap<u128, usize>>,
}

/// Counts a connection of a /64 until it is dropped.
struct Permit(Arc<Relay>, u128);

impl Drop for Permit {
    fn drop(&mut self) {
        let mut networks = self.0.networks.lock();
        match networks.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = networks.remove(&self.1),
        }
    }
}

impl Relay {
    fn permit(self: &Arc<Self>, visitor: Ipv6Addr) -> Option<Permit> {
        if self.tasks.len() >= MAX_CONNECTIONS {
            *self.failure.lock() =
                Some(format!("the relay is full, at {MAX_CONNECTIONS} connections"));
            return None;
        }
        let (network, mut networks) = (visitor.to_bits() >> 64, self.networks.lock());
        let count = networks.entry(network).or_default();
        if *count >= MAX_CONNECTIONS_PER_NETWORK {
            return None;
        }
        *count += 1;
        Some(Permit(Arc::clone(self), network))
    }

    /// Relays a connection to `port`, or closes it.
    pub fn serve(self: &Arc<Self>, port: u16, stream: TcpStream, from: SocketAddr) {
        let SocketAddr::V6(visitor) = from else { return };
        let ip = *visitor.ip();
        // Pods have link-local addresses, and Traefik would take a mapped one for IPv4.
        if ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some() {
            return;
        }
        let backends: Vec<Backend> = {
            let routes = self.routes.lock();
            routes.get(&port).into_iter().flatten().filter(|it| it.admits(ip)).cloned().collect()
        };
        if backends.is_empty() {
            return;
        }
        let Some(permit) = self.permit(ip) else { return };
        // Task "relay connection": a failure affects only this visitor.
        self.tasks.spawn(async move {
            if let Some(pod) = permit.0.connect_any(&backends).await
                && let Err(error) = forward(stream, from, pod).await
            {
                debug!(%error, %from, "failed to relay connection");
            }
            drop(permit);
        });
    }

    async fn connect_any(&self, backends: &[Backend]) -> Option<TcpStream> {
        for backend in backends {
            let attempt = timeout(CONNECT_TIMEOUT, connect(backend)).await;
            let result = attempt.unwrap_or_else(|elapsed| Err(elapsed.into()));
            let to = backend.address;
            let problem = |e: &io::Error| format!("the relay cannot reach Traefik at {to}: {e}");
            *self.failure.lock() = result.as_ref().err().map(problem);
            if result.is_ok() {
                return result.ok();
            }
        }
        None
    }
}

/// A loopback source reaches only addresses of its own namespace, so this fails if the process ID has
/// passed to another pod.
async fn connect(backend: &Backend) -> io::Result<TcpStream> {
    let socket = Namespace::of_process(backend.pid)?.run(TcpSocket::new_v4).await?;
    // Otherwise connections in TIME_WAIT use up the ports.
    setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
    socket.bind((SOURCE, 0).into())?;
    socket.connect(backend.address.into()).await
}

/// In version 1 of the PROXY protocol.
fn header(from: SocketAddr, to: SocketAddr) -> String {
    format!("PROXY TCP6 {} {} {} {}\r\n", from.ip(), to.ip(), from.port(), to.port())
}

async fn forward(mut visitor: TcpStream, from: SocketAddr, mut pod: TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(&visitor).set_tcp_keepalive(&keepalive)?;
    visitor.set_nodelay(true)?;
    pod.set_nodelay(true)?;
    pod.write_all(header(from, visitor.local_addr()?).as_bytes()).await?;
    let ((from_visitor, to_visitor), (from_pod, to_pod)) = (visitor.split(), pod.split());
    let mut requests = pin!(copy(from_visitor, to_pod));
    let mut responses = pin!(copy(from_pod, to_visitor));
    tokio::select! {
        // Even if that has failed: Traefik may have refused an upload with a response.
        _ = &mut requests => responses.await,
        result = &mut responses => {
            result?;
            timeout(LINGER, requests).await?
        }
    }
}

/// Passes on the end of the stream, also after an error.
async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
    let copied = tokio::io::copy(&mut from, &mut to).await;
    copied.and(to.shutdown().await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_64_is_one_client() {
        let relay = Arc::new(Relay::default());
        let permit =
            |network, host| relay.permit(Ipv6Addr::new(0xfd00, 0, 0, network, host, 0, 0, 1));
        let mut held: Vec<Permit> = (0..600).filter_map(|host| permit(1, host)).collect();
        assert_eq!(held.len(), MAX_CONNECTIONS_PER_NETWORK);
        assert!(permit(2, 0).is_some());
        held.pop();
        assert!(permit(1, 0).is_some());
        drop(held);
        assert!(relay.networks.lock().is_empty());
    }
}
