//! Interface selection and gratuitous ARP for floating addresses.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{self, LinkAddr, MsgFlags, sockopt};
use quorate_objects::net::Ipv4Net;
use socket2::{Domain, Protocol, Socket, Type};

use super::FloatingError;
use super::claims::Claim;

const ETH_P_ARP: u16 = 0x0806;
const ARPHRD_ETHER: u16 = 1;
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;
const BROADCAST: [u8; 6] = [0xff; 6];
const MIN_FRAME_BYTES: usize = 60;
/// EtherType ARP; hardware type Ethernet; protocol IPv4; their address lengths.
const HEADER: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4];
/// Precedes the revision in the frame's padding, which other hosts ignore.
const REVISION_TAG: [u8; 8] = *b"quorate1";
/// Room for the LAN's ARP traffic between two reads, and the most frames that one read takes.
const BUFFER_BYTES: usize = 2 << 20;
const MAX_FRAMES: usize = 8192;

/// An Ethernet interface.
#[derive(Clone, Copy)]
pub struct Link {
    pub index: u32,
    address: LinkAddr,
}

/// One IPv4 address of this machine.
pub struct HostAddress {
    pub ip: Ipv4Addr,
    pub prefix: u8,
    /// `None` if the interface is not Ethernet.
    pub link: Option<Link>,
}

/// Lists the IPv4 addresses of this machine.
pub async fn host_addresses() -> Result<Vec<HostAddress>, FloatingError> {
    let listed = quorate_host::spawn_blocking(list).await?;
    listed.map_err(|source| FloatingError::ListInterfaces { source })
}

fn list() -> nix::Result<Vec<HostAddress>> {
    let all: Vec<_> = nix::ifaddrs::getifaddrs()?.collect();
    let link = |label: &str| {
        // An address may have a label such as "eth0:1".
        let name = label.split(':').next()?;
        let mut entries = all.iter().filter(|entry| entry.interface_name == name);
        let address = entries.find_map(|entry| entry.address.as_ref()?.as_link_addr().copied())?;
        let index = u32::try_from(address.ifindex()).ok()?;
        (address.hatype() == ARPHRD_ETHER).then_some(Link { index, address })
    };
    let addresses = all.iter().filter_map(|entry| {
        let ip = entry.address.as_ref()?.as_sockaddr_in()?.ip();
        let mask = entry.netmask.as_ref()?.as_sockaddr_in()?.ip();
        let prefix = u8::try_from(mask.to_bits().count_ones()).ok()?;
        Some(HostAddress { ip, prefix, link: link(&entry.interface_name) })
    });
    Ok(addresses.collect())
}

/// Picks the host address whose interface should carry `ip`: the one with the narrowest subnet that
/// contains `ip`, or else the node's address.
pub fn neighbour(all: &[HostAddress], ip: Ipv4Addr, node: Ipv4Addr) -> Option<&HostAddress> {
    let in_subnet =
        all.iter().filter(|own| own.ip != ip && Ipv4Net::new(own.ip, own.prefix).contains(ip));
    let narrowest = in_subnet.max_by_key(|own| (own.prefix, own.ip == node));
    narrowest.or_else(|| all.iter().find(|own| own.ip == node))
}

/// Sender and receiver of gratuitous ARP. It keeps its sockets, because closing a packet socket blocks.
#[derive(Default)]
pub struct Arp {
    /// By interface. Each hears only its own, so a pod cannot claim an address from the pod bridge.
    sockets: BTreeMap<u32, Socket>,
}

impl Arp {
    /// Starts to collect the link's announcements, unless it already does.
    pub fn listen(&mut self, link: &Link) -> io::Result<&Socket> {
        let vacant = match self.sockets.entry(link.index) {
            Entry::Occupied(open) => return Ok(open.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };
        let protocol = Protocol::from(i32::from(ETH_P_ARP.to_be()));
        let open = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;
        socket::bind(open.as_raw_fd(), &link.address)?;
        // Until now it has received from all interfaces.
        receive(&open).for_each(drop);
        // Forcing is not permitted in a user namespace.
        socket::setsockopt(&open, sockopt::RcvBufForce, &BUFFER_BYTES)
            .or_else(|_| open.set_recv_buffer_size(BUFFER_BYTES))?;
        Ok(vacant.insert(open))
    }

    /// Broadcasts gratuitous ARP for `ip` on the link.
    pub fn announce(&mut self, link: &Link, ip: Ipv4Addr, revision: u64) -> io::Result<()> {
        let open = self.listen(link)?;
        let claim = Claim { ip, mac: link.address.addr().unwrap_or_default(), revision };
        // Some devices accept only one of the two forms.
        for operation in [ARP_REQUEST, ARP_REPLY] {
            open.send(&frame(operation, claim))?;
        }
        Ok(())
    }

    /// The announcements of other hosts since the last call.
    pub fn heard(&self) -> Vec<Claim> {
        self.sockets.values().flat_map(receive).collect()
    }
}

/// Reads until the socket is empty, or reports that its link went down.
fn receive(open: &Socket) -> impl Iterator<Item = Claim> {
    let next = move |_| {
        let mut frame = [0; MIN_FRAME_BYTES];
        let length = socket::recv(open.as_raw_fd(), &mut frame, MsgFlags::empty()).ok()?;
        Some(frame.get(..length).and_then(parse))
    };
    (0..MAX_FRAMES).map_while(next).flatten()
}

/// An Ethernet broadcast with an ARP packet whose sender and target are both the claimed address.
fn frame(operation: u8, Claim { ip, mac, revision }: Claim) -> Vec<u8> {
    let target_mac = if operation == ARP_REPLY { mac } else { [0; 6] };
    let ip = ip.octets();
    let parts: [&[u8]; 8] =
        [&BROADCAST, &mac, &HEADER, &[0, operation], &mac, &ip, &target_mac, &ip];
    let mut frame = parts.concat();
    frame.extend(REVISION_TAG);
    frame.extend(revision.to_be_bytes());
    frame.resize(MIN_FRAME_BYTES, 0);
    frame
}

/// The claim in a frame, if that is gratuitous ARP.
fn parse(frame: &[u8]) -> Option<Claim> {
    let after_operation = frame.get(12..)?.strip_prefix(&HEADER)?.get(2..)?;
    let (mac, rest) = after_operation.split_first_chunk::<6>()?;
    let (sender, rest) = rest.split_first_chunk::<4>()?;
    let (target, padding) = rest.get(6..)?.split_first_chunk::<4>()?;
    let tagged = padding.strip_prefix(&REVISION_TAG).and_then(<[u8]>::first_chunk::<8>);
    let revision = tagged.copied().map_or(0, u64::from_be_bytes);
    (sender == target).then_some(Claim { ip: Ipv4Addr::from(*sender), mac: *mac, revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLAIM: Claim = Claim { ip: Ipv4Addr::new(192, 0, 2, 9), mac: [2; 6], revision: 1 << 40 };

    #[test]
    fn parses_only_gratuitous_arp() {
        let mut frame = frame(ARP_REPLY, CLAIM);
        assert_eq!(parse(&frame), Some(CLAIM));
        let untagged = Some(Claim { revision: 0, ..CLAIM });
        for length in 0..58 {
            assert_eq!(parse(&frame[..length]), untagged.filter(|_| length >= 42), "{length}");
        }
        frame[42..].fill(0xaa);
        assert_eq!(parse(&frame), untagged);
        frame[41] = 1;
        assert_eq!(parse(&frame), None);
    }

    #[test]
    fn picks_narrowest_subnet_or_node_interface() {
        let own = |ip: [u8; 4], prefix| HostAddress { ip: ip.into(), prefix, link: None };
        let all = [
            own([10, 0, 0, 1], 8),
            own([10, 1, 0, 1], 24),
            own([10, 1, 0, 9], 32),
            own([192, 0, 2, 1], 24),
        ];
        let chosen = |ip: [u8; 4]| neighbour(&all, ip.into(), all[3].ip).map(|own| own.ip.octets());
        assert_eq!(chosen([10, 1, 0, 9]), Some([10, 1, 0, 1]));
        assert_eq!(chosen([10, 2, 0, 9]), Some([10, 0, 0, 1]));
        assert_eq!(chosen([203, 0, 113, 9]), Some([192, 0, 2, 1]));
    }

    #[test]
    fn encodes_gratuitous_arp_request() {
        let frame = frame(ARP_REQUEST, CLAIM);
        assert_eq!(frame[..12], [255, 255, 255, 255, 255, 255, 2, 2, 2, 2, 2, 2]);
        assert_eq!(frame[12..22], [8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
        assert_eq!(frame[22..42], [2, 2, 2, 2, 2, 2, 192, 0, 2, 9, 0, 0, 0, 0, 0, 0, 192, 0, 2, 9]);
    }
}
