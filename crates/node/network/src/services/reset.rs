//! Resets idle connections to lost endpoints.
//!
//! A client accepts only a reset with the exact sequence number, which the agent does not know.
//! nftables takes it from the client's next packet. To make an idle client send one, this module
//! sends it a stray SYN-ACK, to which TCP replies with a challenge ACK (RFC 5961). Conntrack creates
//! no entry for that packet, and it does not harm a healthy connection.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tracing::{debug, info};

use super::conntrack;
use super::table::{Key, Table};

const IPPROTO_TCP: u16 = 6;
const IPPROTO_RAW: i32 = 255;
const TCP_HEADER_BYTES: u16 = 20;
/// The header length and flags of a SYN-ACK without options.
const SYN_ACK: u16 = 0x5012;
/// An IPv4 header up to the addresses. The kernel fills in the checksum.
const IP_HEADER_START: [u16; 6] = [0x4500, 40, 0, 0, 0x4006, 0];
const SEND_TIMEOUT: Duration = Duration::from_millis(10);

/// Challenges the clients of each endpoint once when it is lost.
#[derive(Default)]
pub struct Resets {
    done: BTreeSet<(Key, SocketAddrV4)>,
}

impl Resets {
    /// Call this once the kernel has `table`. After a failure, the next call tries again.
    ///
    /// # Errors
    /// If conntrack cannot be read, or raw sockets are not permitted.
    pub async fn sync(&mut self, table: &Table) -> io::Result<()> {
        let lost = table.iter().flat_map(|(key, one)| one.lost.iter().map(|lost| (*key, *lost)));
        let lost: BTreeSet<_> = lost.collect();
        self.done.retain(|endpoint| lost.contains(endpoint));
        let new = &lost - &self.done;
        if !new.is_empty() {
            quorate_host::blocking_io(move || challenge_clients(&new)).await?;
        }
        self.done = lost;
        Ok(())
    }
}

fn challenge_clients(lost: &BTreeSet<(Key, SocketAddrV4)>) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(IPPROTO_RAW)))?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    let flows = conntrack::answered_by(lost)?;
    info!(flows = flows.len(), "resetting Service connections to a lost master");
    let mut result = Ok(());
    for (client, service) in flows {
        match socket.send_to(&syn_ack(service, client), &client.into()) {
            // A firewall has dropped it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => result = Err(error),
            // A flow can outlive its pod.
            Err(error) => debug!(%client, %error, "failed to reach a Service client"),
            Ok(_) => {}
        }
    }
    result
}

fn syn_ack(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    let words = |address: SocketAddrV4| {
        let octets = address.ip().octets();
        [[octets[0], octets[1]], [octets[2], octets[3]]].map(u16::from_be_bytes)
    };
    let addresses = [words(from), words(to)].concat();
    let tcp = |checksum: u16| [from.port(), to.port(), 0, 0, 0, 0, SYN_ACK, 0, checksum, 0];
    let covered = addresses.iter().copied().chain([IPPROTO_TCP, TCP_HEADER_BYTES]).chain(tcp(0));
    let sum = covered.fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
    let packet = IP_HEADER_START.into_iter().chain(addresses).chain(tcp(!sum));
    packet.flat_map(u16::to_be_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syn_ack_matches_a_packet_that_linux_answers() {
        let service = SocketAddrV4::new([10, 96, 0, 2].into(), 443);
        let client = SocketAddrV4::new([192, 0, 2, 1].into(), 40_002);
        let ip: [u32; 5] = [0x4500_0028, 0, 0x4006_0000, 0x0a60_0002, 0xc000_0201];
        let tcp = [0x01bb_9c42, 0, 0, 0x5012_0000, 0x4572_0000];
        let expected: Vec<u8> = ip.into_iter().chain(tcp).flat_map(u32::to_be_bytes).collect();
        assert_eq!(syn_ack(service, client), expected);
    }
}
