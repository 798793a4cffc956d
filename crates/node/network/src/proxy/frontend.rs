//! TCP listener for one Service address: accepts connections, connects to a reachable endpoint, and
//! copies data in both directions.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::balancer::Balancer;
use super::limit::ConnectionLimiter;
use super::table::Frontend;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a client waits while no endpoint is reachable, so that a pod replacement or a late
/// endpoint update costs latency instead of a failed request.
const NO_ENDPOINT_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between two passes over all endpoints.
const ENDPOINT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// TCP keepalive interval; the connection is closed after nine unanswered probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const BACKLOG: u32 = 1024;

/// Opens the listening socket. ClusterIPs are `shared` between the agents on a host with
/// `SO_REUSEPORT`; NodePorts are not, so that a conflict fails the bind.
///
/// # Errors
/// If the address is in use, not permitted or not available.
pub fn bind(address: SocketAddr, shared: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(shared)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// State that a listener shares with its connections.
pub struct ListenerContext {
    /// The Service's current endpoints and settings.
    pub frontend: watch::Receiver<Frontend>,
    pub limiter: Arc<ConnectionLimiter>,
    pub tasks: TaskTracker,
}

/// Accepts connections until cancelled. Open connections outlive the listener.
pub async fn serve(listener: TcpListener, listening: ListenerContext, cancel: CancellationToken) {
    let balancer = Arc::new(Balancer::default());
    loop {
        let accepted = tokio::select! {
            () = cancel.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let (client, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "failed to accept service connection");
                tokio::time::sleep(ENDPOINT_RETRY_DELAY).await;
                continue;
            }
        };
        // Acquire the permit after accepting, so that idle listeners hold none. At the limit, this
        // client waits here and later clients wait in the kernel's backlog.
        let permit = tokio::select! {
            () = cancel.cancelled() => return,
            permit = listening.limiter.take() => permit,
        };
        let Ok(permit) = permit else { return };
        let (balancer, frontend) = (balancer.clone(), listening.frontend.clone());
        // Connection task: a failure is logged, and affects only this client.
        listening.tasks.spawn(async move {
            if let Err(error) = connection(client, from.ip(), &balancer, frontend).await {
                debug!(%error, %from, "service connection failed");
            }
            drop(permit);
        });
    }
}

async fn connection(
    mut client: TcpStream,
    from: IpAddr,
    balancer: &Balancer,
    mut frontend: watch::Receiver<Frontend>,
) -> io::Result<()> {
    prepare(&client)?;
    let mut server = connect(from, balancer, frontend.clone()).await?;
    prepare(&server)?;
    let backend = server.peer_addr()?;
    let is_lost = async move { frontend.wait_for(|now| now.lost.contains(&backend)).await.is_ok() };
    tokio::select! {
        copied = tokio::io::copy_bidirectional(&mut client, &mut server) => return copied.map(drop),
        true = is_lost => {}
    }
    // Closing now sends a reset, so a truncated response does not look complete.
    SockRef::from(&client).set_linger(Some(Duration::ZERO))
}

/// Sets `TCP_NODELAY` and TCP keepalive. Without keepalive, a connection to a dead peer would hold
/// its permit forever.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

/// Connects to the first reachable endpoint.
async fn connect(
    from: IpAddr,
    balancer: &Balancer,
    mut frontend: watch::Receiver<Frontend>,
) -> io::Result<TcpStream> {
    let deadline = Instant::now() + NO_ENDPOINT_TIMEOUT;
    loop {
        let (backends, affinity) = {
            let current = frontend.borrow_and_update();
            (current.backends.clone(), current.affinity)
        };
        for address in balancer.order(&backends, from, affinity, Instant::now()) {
            match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(server)) => {
                    balancer.connected(address, from, affinity, Instant::now());
                    return Ok(server);
                }
                Ok(Err(error)) => debug!(%address, %error, "failed to connect to endpoint"),
                Err(_) => debug!(%address, "connection to endpoint timed out"),
            }
            balancer.failed(address, Instant::now());
        }
        if Instant::now() >= deadline {
            let service = frontend.borrow().service.clone();
            return Err(io::Error::other(format!("no reachable endpoint for service {service}")));
        }
        tokio::select! {
            () = tokio::time::sleep(ENDPOINT_RETRY_DELAY) => {}
            changed = frontend.changed() => if changed.is_err() {
                return Err(io::Error::other("the service was removed"));
            },
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn connections_enable_tcp_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(!SockRef::from(&stream).keepalive().unwrap());
        prepare(&stream).unwrap();
        assert!(SockRef::from(&stream).keepalive().unwrap());
    }
}
