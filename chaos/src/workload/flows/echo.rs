//! Echo server of the Service flows. A request is a 64-bit sequence number; the response repeats it
//! and appends the server's IP address.

use std::io;
use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;

/// Length of a response.
pub(super) const RESPONSE_BYTES: usize = 12;

/// The response of the server at `ip` to a request.
pub(super) fn response(number: u64, ip: Ipv4Addr) -> Vec<u8> {
    [&number.to_be_bytes()[..], &ip.octets()[..]].concat()
}

/// Serves until the listener fails. Dropping the future closes all connections.
pub(super) async fn serve_tcp(listener: TcpListener, ip: Ipv4Addr) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        // Task "echo connection": ends with its connection; the client reports any failure.
        connections.spawn(serve_connection(stream, ip));
    }
}

async fn serve_connection(mut stream: TcpStream, ip: Ipv4Addr) -> io::Result<()> {
    loop {
        let number = stream.read_u64().await?;
        stream.write_all(&response(number, ip)).await?;
    }
}

/// Serves until the socket fails.
pub(super) async fn serve_udp(socket: UdpSocket, ip: Ipv4Addr) {
    let mut request = [0_u8; 8];
    while let Ok((_, client)) = socket.recv_from(&mut request).await {
        // The client reports the missing response.
        let _ = socket.send_to(&response(u64::from_be_bytes(request), ip), client).await;
    }
}
