//! Node probe: asks the kernel of another node, at its pod bridge's address. The packets take the
//! pods' path through the overlay, and no process has to run there.
//!
//! No single protocol passes every firewall. With firewalld the guard table admits only ICMP from
//! the tunnel, and a default-deny ruleset may admit only the DNS port.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::{sleep, timeout};

pub const TIMEOUT: Duration = Duration::from_secs(1);
/// Time without an echo reply before TCP is tried too.
const TCP_DELAY: Duration = Duration::from_millis(200);
const DNS_PORT: u16 = 53;
/// Type, code, checksum, identifier and sequence number. They are constant, so a node takes one
/// conntrack entry, and a late reply counts for the next probe.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0x86, 0x8d, b'q', b'r', 0, 0];
const ECHO_REPLY_TYPE: u8 = 0;
const IP_HEADER_BYTES: usize = 20;

pub fn raw_socket() -> io::Result<Socket> {
    Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))
}

/// Whether the node answers within [`TIMEOUT`]. An error is local, and says nothing about the node.
pub async fn answers(bridge: Ipv4Addr) -> io::Result<bool> {
    let icmp = raw_socket()?;
    icmp.set_nonblocking(true)?;
    // A raw socket takes the same system calls as a UDP socket.
    let icmp = UdpSocket::from_std(icmp.into())?;
    let tcp = TcpSocket::new_v4()?;
    // Closing with a reset leaves nothing in TIME_WAIT.
    SockRef::from(&tcp).set_linger(Some(Duration::ZERO))?;
    let either = async {
        tokio::select! {
            Ok(()) = echo(&icmp, bridge) => true,
            Ok(()) = handshake(tcp, SocketAddr::from((bridge, DNS_PORT))) => true,
            else => false,
        }
    };
    Ok(timeout(TIMEOUT, either).await.unwrap_or(false))
}

async fn echo(socket: &UdpSocket, to: Ipv4Addr) -> io::Result<()> {
    socket.connect(SocketAddr::from((to, 0))).await?;
    socket.send(&ECHO_REQUEST).await?;
    let mut packet = [0; IP_HEADER_BYTES + 1];
    loop {
        // Until it was connected, the socket also received the replies of other nodes.
        let (length, from) = socket.recv_from(&mut packet).await?;
        if from.ip() == to && length == packet.len() && packet[IP_HEADER_BYTES] == ECHO_REPLY_TYPE {
            return Ok(());
        }
    }
}

/// A refusal is an answer too, because the DNS server may be down.
async fn handshake(socket: TcpSocket, to: SocketAddr) -> io::Result<()> {
    sleep(TCP_DELAY).await;
    match socket.connect(to).await {
        Err(error) if error.kind() != ErrorKind::ConnectionRefused => Err(error),
        _ => Ok(()),
    }
}
