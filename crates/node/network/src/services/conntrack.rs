//! Conntrack cleanup: deletes the entries that would keep a client on an endpoint that is gone.
//!
//! NAT is decided once per flow. A UDP flow, or a TCP connection that still retransmits its SYN, would
//! otherwise never reach a live endpoint. Established TCP connections are left to finish.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddrV4};
use std::time::Duration;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_netfilter::conntrack::{
    self as ct, ConntrackAttribute, ConntrackMessage, IPTuple, ProtoTuple, Status, Tuple,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::{Socket, SocketAddr};
use socket2::SockRef;

use super::table::{Key, Protocol, Table, any_port};

const RECEIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Deletes the stale flows to the addresses in `changed`, and returns their count. This call
/// blocks.
///
/// # Errors
/// If a netlink request fails.
pub fn delete_stale(table: &Table, changed: &BTreeSet<Key>) -> io::Result<usize> {
    let socket = open()?;
    let mut stale = Vec::new();
    request(&socket, NLM_F_DUMP, ConntrackMessage::Get(Vec::new()), |mut attributes| {
        if Flow::parse(&attributes)
            .is_some_and(|flow| flow.is_affected_by(changed) && flow.is_stale(table))
        {
            attributes.retain(|attribute| matches!(attribute, ConntrackAttribute::CtaTupleOrig(_)));
            stale.push(attributes);
        }
    })?;
    let count = stale.len();
    for tuple in stale {
        match request(&socket, NLM_F_ACK, ConntrackMessage::Delete(tuple), drop) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(count)
}

/// The client and the Service address of each flow that one of `endpoints` has answered. This call
/// blocks.
///
/// # Errors
/// If a netlink request fails.
pub fn answered_by(
    endpoints: &BTreeSet<(Key, SocketAddrV4)>,
) -> io::Result<Vec<(SocketAddrV4, SocketAddrV4)>> {
    let mut flows = Vec::new();
    request(&open()?, NLM_F_DUMP, ConntrackMessage::Get(Vec::new()), |attributes| {
        let wanted = |flow: &Flow| flow.answered && endpoints.contains(&(flow.key, flow.backend));
        flows.extend(Flow::parse(&attributes).filter(wanted).map(|flow| (flow.client, flow.key.0)));
    })?;
    Ok(flows)
}

fn open() -> io::Result<Socket> {
    let socket = Socket::new(nix::libc::NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    SockRef::from(&socket).set_read_timeout(Some(RECEIVE_TIMEOUT))?;
    Ok(socket)
}

/// Sends a request, and passes each entry of the response to `entry`.
fn request(
    socket: &Socket,
    flags: u16,
    message: ConntrackMessage,
    mut entry: impl FnMut(Vec<ConntrackAttribute>),
) -> io::Result<()> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | flags;
    let message =
        NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::IPv4, 0, 0), message);
    let mut packet = NetlinkMessage::new(header, NetlinkPayload::from(message));
    packet.finalize();
    let mut buffer = vec![0; packet.buffer_len()];
    packet.serialize(&mut buffer);
    socket.send(&buffer, 0)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let packet =
                NetlinkMessage::<NetfilterMessage>::deserialize(rest).map_err(io::Error::other)?;
            let length = (packet.header.length as usize).max(1).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
            match packet.payload {
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(()),
                NetlinkPayload::InnerMessage(message) => {
                    if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)) =
                        message.inner
                    {
                        entry(attributes);
                    }
                }
                _ => {}
            }
        }
    }
}

struct Flow {
    client: SocketAddrV4,
    /// The original destination, before DNAT.
    key: Key,
    /// The destination after DNAT.
    backend: SocketAddrV4,
    answered: bool,
}

impl Flow {
    fn parse(attributes: &[ConntrackAttribute]) -> Option<Self> {
        let (mut original, mut reply, mut answered) = (None, None, false);
        for attribute in attributes {
            match attribute {
                ConntrackAttribute::CtaTupleOrig(tuple) => original = ends(tuple),
                ConntrackAttribute::CtaTupleReply(tuple) => reply = ends(tuple),
                ConntrackAttribute::CtaStatus(status) => {
                    answered = status.contains(Status::SeenReply)
                }
                _ => {}
            }
        }
        let (([client, destination], protocol), ([backend, _], _)) = (original?, reply?);
        Some(Self { client, key: (destination, protocol), backend, answered })
    }

    fn is_affected_by(&self, changed: &BTreeSet<Key>) -> bool {
        changed.contains(&self.key) || changed.contains(&any_port(*self.key.0.ip()))
    }

    fn is_stale(&self, table: &Table) -> bool {
        let frontend = table.get(&self.key).or_else(|| table.get(&any_port(*self.key.0.ip())));
        let is_current = frontend.map_or(self.backend == self.key.0, |frontend| {
            let mut all = frontend.backends.iter().chain(frontend.local_backends.iter().flatten());
            all.any(|one| {
                one.ip() == self.backend.ip() && [0, self.backend.port()].contains(&one.port())
            })
        });
        !is_current && (self.key.1 == Protocol::Udp || !self.answered)
    }
}

/// Source, destination and protocol of a TCP or UDP tuple.
fn ends(tuple: &[Tuple]) -> Option<([SocketAddrV4; 2], Protocol)> {
    let (mut ips, mut ports, mut protocol) = ([None; 2], [None; 2], None);
    for part in tuple {
        match part {
            Tuple::Ip(fields) => fields.iter().for_each(|field| match field {
                IPTuple::SourceAddress(IpAddr::V4(ip)) => ips[0] = Some(*ip),
                IPTuple::DestinationAddress(IpAddr::V4(ip)) => ips[1] = Some(*ip),
                _ => {}
            }),
            Tuple::Proto(fields) => fields.iter().for_each(|field| match field {
                ProtoTuple::SourcePort(port) => ports[0] = Some(*port),
                ProtoTuple::DestinationPort(port) => ports[1] = Some(*port),
                ProtoTuple::Protocol(ct::Protocol::Tcp) => protocol = Some(Protocol::Tcp),
                ProtoTuple::Protocol(ct::Protocol::Udp) => protocol = Some(Protocol::Udp),
                _ => {}
            }),
            _ => {}
        }
    }
    Some((
        [SocketAddrV4::new(ips[0]?, ports[0]?), SocketAddrV4::new(ips[1]?, ports[1]?)],
        protocol?,
    ))
}

#[cfg(test)]
mod tests {
    use super::super::table::{Exposure, Frontend};
    use super::*;

    #[test]
    fn only_established_tcp_survives_endpoint_removal() {
        let [service, live, gone, client] =
            [1, 2, 3, 4].map(|n| SocketAddrV4::new([10, 0, 0, n].into(), 53));
        let frontend = Frontend {
            service: "d/s".into(),
            exposure: Exposure::ClusterIp,
            backends: [live].into(),
            lost: BTreeSet::new(),
            local_backends: None,
            source_ranges: None,
            affinity_seconds: None,
        };
        for (protocol, backend, answered, stale) in [
            (Protocol::Tcp, gone, true, false),
            (Protocol::Tcp, gone, false, true),
            (Protocol::Tcp, live, false, false),
            (Protocol::Udp, gone, true, true),
            (Protocol::Udp, live, true, false),
            // The flow predates the Service's rule, so it was not translated.
            (Protocol::Tcp, service, false, true),
        ] {
            let table = Table::from([((service, protocol), frontend.clone())]);
            let flow = Flow { client, key: (service, protocol), backend, answered };
            assert_eq!(flow.is_stale(&table), stale, "{protocol} {backend} {answered}");
            let backends = [any_port(*live.ip()).0].into();
            let table =
                Table::from([(any_port(*service.ip()), Frontend { backends, ..frontend.clone() })]);
            assert!(flow.is_affected_by(&table.keys().copied().collect()));
            assert_eq!(flow.is_stale(&table), stale, "all ports: {protocol} {backend} {answered}");
        }
    }
}
