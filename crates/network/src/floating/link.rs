//! Interface selection and gratuitous ARP for floating addresses.

use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{self, AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType};
use quorate_objects::net::Ipv4Net;

use super::FloatingError;

const ARPHRD_ETHER: u16 = 1;
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;
const BROADCAST: [u8; 6] = [0xff; 6];
const MIN_FRAME_BYTES: usize = 60;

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

/// Sender of gratuitous ARP. It keeps its socket, because closing a packet socket blocks.
#[derive(Default)]
pub struct ArpSender {
    socket: Option<OwnedFd>,
}

impl ArpSender {
    /// Broadcasts gratuitous ARP for `ip` on the link.
    pub fn announce(&mut self, link: &Link, ip: Ipv4Addr) -> nix::Result<()> {
        let open = match self.socket.take() {
            Some(open) => open,
            // A packet socket without a protocol is send-only.
            None => socket::socket(
                AddressFamily::Packet,
                SockType::Raw,
                SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
                None::<SockProtocol>,
            )?,
        };
        let fd = self.socket.insert(open).as_raw_fd();
        let mac = link.address.addr().unwrap_or_default();
        // Some devices accept only one of the two forms.
        for operation in [ARP_REQUEST, ARP_REPLY] {
            socket::sendto(fd, &frame(operation, mac, ip), &link.address, MsgFlags::empty())?;
        }
        Ok(())
    }
}

/// An Ethernet broadcast with an ARP packet whose sender and target are both `ip`.
fn frame(operation: u8, mac: [u8; 6], ip: Ipv4Addr) -> Vec<u8> {
    let target_mac = if operation == ARP_REPLY { mac } else { [0; 6] };
    // EtherType ARP; hardware type Ethernet; protocol IPv4; their address lengths; the operation.
    let header = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0, operation];
    let octets = ip.octets();
    let parts: [&[u8]; 7] = [&BROADCAST, &mac, &header, &mac, &octets, &target_mac, &octets];
    let mut frame = parts.concat();
    frame.resize(MIN_FRAME_BYTES, 0);
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let frame = frame(ARP_REQUEST, [2; 6], Ipv4Addr::new(192, 0, 2, 9));
        assert_eq!(frame[..12], [255, 255, 255, 255, 255, 255, 2, 2, 2, 2, 2, 2]);
        assert_eq!(frame[12..22], [8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
        assert_eq!(frame[22..42], [2, 2, 2, 2, 2, 2, 192, 0, 2, 9, 0, 0, 0, 0, 0, 0, 192, 0, 2, 9]);
    }
}
