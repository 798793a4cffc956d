//! Listening ports. turmoil-net cannot bind a port again after a handshake on it was reset, so a
//! socket is bound once and kept. While no process has it open, the network refuses its connections.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use quorate_host::{Accept, Bound, Stream};
use turmoil_net::shim::tokio::net::TcpListener;

/// Each socket that was ever bound, and whether a process has it open.
static PORTS: Mutex<BTreeMap<SocketAddr, (&TcpListener, bool)>> = Mutex::new(BTreeMap::new());

#[derive(Debug)]
struct OpenPort {
    address: SocketAddr,
    socket: &'static TcpListener,
}

impl OpenPort {
    /// Opens or closes the port, and drops the connections in its accept queue.
    fn set_open(&self, is_open: bool) {
        PORTS.lock().insert(self.address, (self.socket, is_open));
        let mut context = Context::from_waker(Waker::noop());
        while let Poll::Ready(Ok(_)) = self.socket.poll_accept(&mut context) {}
    }
}

impl Accept for OpenPort {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>> {
        let accepted = self.socket.poll_accept(context);
        accepted.map_ok(|(io, from)| (Stream::Simulated(Box::new(io)), from))
    }
}

impl Drop for OpenPort {
    fn drop(&mut self) {
        self.set_open(false);
    }
}

pub(super) fn is_open(address: SocketAddr) -> bool {
    PORTS.lock().get(&address).is_some_and(|(_, is_open)| *is_open)
}

/// Opens a port of the running process's machine.
pub async fn listen(address: SocketAddr) -> io::Result<Bound> {
    let known = PORTS.lock().get(&address).copied();
    let socket = match known {
        Some((_, true)) => return Err(io::ErrorKind::AddrInUse.into()),
        Some((socket, false)) => socket,
        None => Box::leak(Box::new(TcpListener::bind(address).await?)),
    };
    let port = OpenPort { address, socket };
    port.set_open(true);
    Ok(Bound::Simulated(Arc::new(port)))
}
