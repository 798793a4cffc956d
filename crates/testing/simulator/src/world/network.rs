//! The simulated network: turmoil-net's TCP stacks, and the links between them.
//!
//! A link that is cut keeps its packets until it heals, which is how TCP's retransmission looks to a
//! program. The packets of one connection stay in order; those of different connections do not.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use turmoil_net::{EnterGuard, KernelConfig, Net, Packet, TcpFlags, TcpSegment, Transport};

use super::machine::{Condition, Direction, Machine, Stop};
use super::{Physics, ports, trace};

/// What a faulty link does to a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    Cut,
    /// Answers with a reset, like a firewall.
    Reject,
    Delay {
        ms: u64,
    },
}

/// One direction of a connection: its source and its destination.
type Flow = (SocketAddr, SocketAddr);

/// TCP stacks that never retransmit, with buffers that never fill.
pub(super) fn stack() -> Net {
    let config = KernelConfig::default().mtu(u16::MAX.into()).retx_threshold(u32::MAX);
    Net::with_config(config.recv_buf_cap(1 << 30).send_buf_cap(4 << 20))
}

pub(super) struct Network {
    stacks: EnterGuard,
    machines: Vec<Arc<Machine>>,
    /// Packets in flight, with the time at which each arrives.
    flows: BTreeMap<Flow, VecDeque<(u64, Packet)>>,
    physics: Physics,
    random: StdRng,
}

impl Network {
    pub(super) fn new(net: Net, machines: Vec<Arc<Machine>>, physics: Physics, seed: u64) -> Self {
        let (flows, random) = (BTreeMap::new(), StdRng::seed_from_u64(seed));
        Self { stacks: net.enter(), machines, flows, physics, random }
    }

    /// Sends what the stacks have queued, except that of a machine that has lost power.
    pub(super) fn collect(&mut self, now: u64, silent: Option<IpAddr>) {
        let mut packets = Vec::new();
        self.stacks.egress_all(&mut packets);
        for packet in packets.into_iter().filter(|packet| Some(packet.src) != silent) {
            let Transport::Tcp(segment) = &packet.payload else { continue };
            let flow @ (from, to) = (
                SocketAddr::new(packet.src, segment.src_port),
                SocketAddr::new(packet.dst, segment.dst_port),
            );
            trace::mix((now, flow, segment.payload.len()));
            let delay = match fault(&self.machines, from.ip(), to.ip()) {
                Some(LinkFault::Reject) => {
                    if !segment.flags.rst {
                        self.flows.entry((to, from)).or_default().push_back((now, reset(to, from)));
                    }
                    continue;
                }
                Some(LinkFault::Delay { ms }) => ms,
                Some(LinkFault::Cut) | None => 0,
            };
            let jitter = self.random.random_range(0..=self.physics.jitter_ms);
            let arrival = now + delay + jitter + self.distance_ms(from.ip(), to.ip());
            self.flows.entry(flow).or_default().push_back((arrival, packet));
        }
    }

    fn distance_ms(&self, from: IpAddr, to: IpAddr) -> u64 {
        let find = |address: IpAddr| self.machines.iter().find(|it| it.address == address);
        let is_remote = find(from).zip(find(to)).is_some_and(|(from, to)| from.is_remote_from(to));
        if is_remote { self.physics.zone_ms } else { 0 }
    }

    pub(super) fn deliver(&mut self, now: u64) {
        let mut refused = Vec::new();
        self.flows.retain(|(from, to), packets| {
            if fault(&self.machines, from.ip(), to.ip()) != Some(LinkFault::Cut) {
                while let Some((_, packet)) = packets.pop_front_if(|(arrival, _)| *arrival <= now) {
                    if is_syn(&packet) && !ports::is_open(*to) {
                        refused.push((*to, *from));
                    } else {
                        self.stacks.deliver(packet);
                    }
                }
            }
            !packets.is_empty()
        });
        for (from, to) in refused {
            self.flows.entry((from, to)).or_default().push_back((now, reset(from, to)));
        }
    }

    /// Removes the connections that a dead process has left in its machine's stack.
    pub(super) fn forget_connections(&mut self, address: IpAddr) {
        for socket in turmoil_net::netstat(address).entries {
            if let Some(peer) = socket.peer {
                self.stacks.deliver(reset(peer, socket.local));
            }
        }
    }
}

/// The state of the link in one direction.
fn fault(machines: &[Arc<Machine>], from: IpAddr, to: IpAddr) -> Option<LinkFault> {
    let at = |own: IpAddr, peer: IpAddr, way: Direction| {
        let machine = machines.iter().find(|machine| machine.address == own)?;
        machine.find(|condition| match condition {
            Condition::Link { peers, direction, fault }
                if peers.contains(&peer) && [way, Direction::Both].contains(direction) =>
            {
                Some(*fault)
            }
            Condition::Down(Stop::PowerLoss) if way == Direction::Inbound => Some(LinkFault::Cut),
            _ => None,
        })
    };
    at(from, to, Direction::Outbound).or_else(|| at(to, from, Direction::Inbound))
}

fn is_syn(packet: &Packet) -> bool {
    matches!(&packet.payload, Transport::Tcp(segment) if segment.flags.syn && !segment.flags.ack)
}

fn reset(from: SocketAddr, to: SocketAddr) -> Packet {
    let segment = TcpSegment {
        src_port: from.port(),
        dst_port: to.port(),
        seq: 0,
        ack: 0,
        flags: TcpFlags { rst: true, ..TcpFlags::default() },
        window: 0,
        payload: Vec::new().into(),
    };
    Packet { src: from.ip(), dst: to.ip(), ttl: 64, payload: Transport::Tcp(segment) }
}
