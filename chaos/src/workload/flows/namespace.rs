//! Socket factory for a pod's network namespace.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use anyhow::{Context as _, Result};
use quorate_testkit::net::in_namespace;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

/// A network namespace in which the harness creates sockets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Namespace {
    /// A process in it; `None` for the harness's own namespace.
    pub(crate) pid: Option<u32>,
}

impl Namespace {
    async fn create<T: Send + 'static>(
        self,
        create: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let Some(pid) = self.pid else { return Ok(create()?) };
        Ok(tokio::task::spawn_blocking(move || in_namespace(pid, create)).await??)
    }

    pub(super) async fn connect_tcp(self, to: SocketAddrV4) -> Result<TcpStream> {
        let socket = self.create(TcpSocket::new_v4).await?;
        socket.connect(to.into()).await.with_context(|| format!("failed to connect to {to}"))
    }

    /// A connected socket, so that ICMP errors are reported and other senders are ignored.
    pub(super) async fn connect_udp(self, to: SocketAddrV4) -> Result<UdpSocket> {
        let socket = self.bind_udp(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)).await?;
        socket.connect(to).await.with_context(|| format!("failed to connect to {to}"))?;
        Ok(socket)
    }

    pub(super) async fn bind_udp(self, address: SocketAddrV4) -> Result<UdpSocket> {
        let socket = self.create(move || std::net::UdpSocket::bind(address)).await;
        let socket = socket.with_context(|| format!("failed to bind {address}/UDP"))?;
        socket.set_nonblocking(true)?;
        Ok(UdpSocket::from_std(socket)?)
    }

    pub(super) async fn listen(self, address: SocketAddrV4) -> Result<TcpListener> {
        let listener = self.create(move || std::net::TcpListener::bind(address)).await;
        let listener = listener.with_context(|| format!("failed to listen on {address}"))?;
        listener.set_nonblocking(true)?;
        Ok(TcpListener::from_std(listener)?)
    }
}
