//! The probe: a network namespace, from which the check sends its packets. It exists only
//! while the agent runs.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use quorate_netlink::links::{self, Attachment};
use quorate_netlink::netns::Namespace;
use quorate_netlink::{NetlinkError, interface_with};
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::time::timeout;

/// Probes listen on this UDP port and send from `PORT + 1`. Responses also go to this port, so a
/// stateful firewall treats them as new flows, like a pod's connections. They accept TCP connections
/// on it too.
pub const PORT: u16 = 7203;
/// Combined size of the IP and UDP headers.
const HEADER_BYTES: u32 = 28;
/// A query for the TXT record `dns-version.cluster.local`, which needs no upstream server.
const DNS_QUERY: &[u8] =
    b"qr\x01\0\0\x01\0\0\0\0\0\0\x0bdns-version\x07cluster\x05local\0\0\x10\0\x01";
/// Timeout of one DNS query or connection attempt.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// A failure to create the probe's namespace, link or sockets.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
}

/// A datagram between probes: these two flags, and padding if it is full-size.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    pub is_answer: bool,
    pub is_full_size: bool,
}

pub struct Probe {
    namespace: Namespace,
    pub attachment: Attachment,
    listener: UdpSocket,
    sender: UdpSocket,
    server: TcpListener,
}

fn bind(port: u16) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

fn listen() -> io::Result<TcpListener> {
    let socket = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
    socket.set_nonblocking(true)?;
    TcpListener::from_std(socket)
}

impl Probe {
    pub async fn create(attachment: Attachment) -> Result<Self, ProbeError> {
        let namespace = Namespace::create().await?;
        links::attach(&namespace, &attachment).await?;
        let sockets = || Ok((bind(PORT)?, bind(PORT + 1)?, listen()?));
        let (listener, sender, server) = namespace.run(sockets).await?;
        Ok(Self { namespace, attachment, listener, sender, server })
    }

    /// Whether the probe's device is still up, and has its bridge or its address.
    pub async fn is_intact(&self) -> bool {
        let Attachment { port, bridge, gateway, .. } = &self.attachment;
        links::get(port).await.is_ok_and(|link| link.is_up && link.bridge == *bridge)
            && (bridge.is_some() || interface_with((*gateway).into()).is_some())
    }

    /// Accepts connections and closes them, until the future is dropped.
    pub async fn accept(&self) {
        loop {
            if self.server.accept().await.is_err() {
                tokio::time::sleep(TIMEOUT).await;
            }
        }
    }

    /// Sends a datagram. A send error counts as packet loss.
    pub fn send(&self, to: Ipv4Addr, message: Message) {
        let mut bytes = vec![u8::from(message.is_answer), u8::from(message.is_full_size)];
        if message.is_full_size {
            bytes.resize(self.attachment.mtu.saturating_sub(HEADER_BYTES) as usize, 0);
        }
        let _ = socket2::SockRef::from(&self.sender)
            .send_to(&bytes, &SocketAddrV4::new(to, PORT).into());
    }

    pub async fn receive(&self) -> io::Result<(Ipv4Addr, Message)> {
        let mut flags = [0; 2];
        let (_, from) = self.listener.recv_from(&mut flags).await?;
        let std::net::IpAddr::V4(from) = from.ip() else { return Err(io::ErrorKind::Other.into()) };
        Ok((from, Message { is_answer: flags[0] != 0, is_full_size: flags[1] != 0 }))
    }

    /// Whether cluster DNS responds. Each query uses a new source port, as a pod's would, because a
    /// firewall would keep allowing an established flow.
    pub async fn resolves(&self) -> bool {
        let query = async {
            let socket = self.namespace.run(|| bind(0)).await?;
            socket.send_to(DNS_QUERY, (self.attachment.gateway, 53)).await?;
            let mut header = [0; 4];
            timeout(TIMEOUT, socket.recv(&mut header)).await??;
            io::Result::Ok(header[3] & 0xf == 0)
        };
        query.await.unwrap_or(false)
    }

    /// Whether one of the addresses accepts a TCP connection.
    pub async fn connects(&self, addresses: &[SocketAddrV4]) -> bool {
        let attempts = addresses.iter().map(|address| async {
            let socket = self.namespace.run(TcpSocket::new_v4).await?;
            timeout(TIMEOUT, socket.connect((*address).into())).await?
        });
        futures::future::join_all(attempts).await.iter().any(Result::is_ok)
    }
}
