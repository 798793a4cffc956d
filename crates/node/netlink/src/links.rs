//! State and MTU of network devices, on the machine or in another namespace, through rtnetlink.

use std::net::Ipv4Addr;

use futures::TryStreamExt as _;
use quorate_objects::net::Ipv4Net;
use rtnetlink::packet_route::link::{
    InfoBridgePort, InfoPortData, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::route::{RouteAttribute, RouteHeader, RouteMessage};
use rtnetlink::{
    Error, Handle, LinkBridgePort, LinkUnspec, LinkVeth, LinkWireguard, RouteMessageBuilder,
};

use crate::netns::Namespace;
use crate::{NetlinkError, dump, idempotent, link_index, request, request_in, routes};

/// Name of the network device inside a pod.
pub(crate) const POD_DEVICE: &str = "eth0";

/// The attributes of a network device that the agent manages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub mtu: u32,
    pub is_up: bool,
    /// Index of the bridge that the device is attached to.
    pub bridge: Option<u32>,
    /// Index of the veth peer, in the peer's namespace.
    pub peer: Option<u32>,
}

impl From<LinkMessage> for Link {
    fn from(message: LinkMessage) -> Self {
        let is_up = message.header.flags.contains(LinkFlags::Up);
        let mut link = Self { index: message.header.index, is_up, ..Self::default() };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::Controller(index) => link.bridge = Some(index),
                LinkAttribute::Link(index) => link.peer = Some(index),
                _ => {}
            }
        }
        link
    }
}

async fn by_name(handle: &Handle, name: &str) -> Result<Link, Error> {
    let found = handle.link().dump().match_name(name).execute().try_next().await?;
    found.map(Link::from).ok_or(Error::RequestFailed)
}

async fn by_index(handle: &Handle, index: u32) -> Result<Link, Error> {
    let found = handle.link().dump().match_ifindex(index).execute().try_next().await?;
    found.map(Link::from).ok_or(Error::RequestFailed)
}

async fn raise(handle: &Handle, index: u32, mtu: u32) -> Result<(), Error> {
    handle.link().set(LinkUnspec::new_with_ifindex(index).mtu(mtu).up().build()).execute().await
}

/// Looks up a host device by name.
pub async fn get(name: &str) -> Result<Link, NetlinkError> {
    request(|handle| async move { by_name(&handle, name).await }).await
}

/// Brings a host device up with the given MTU, and returns its previous state.
pub async fn ensure_up(name: &str, mtu: u32) -> Result<Link, NetlinkError> {
    request(|handle| async move {
        let link = by_name(&handle, name).await?;
        if !link.is_up || link.mtu != mtu {
            raise(&handle, link.index, mtu).await?;
        }
        Ok(link)
    })
    .await
}

/// Adds an address to a device. Idempotent.
pub async fn add_address(link: u32, ip: Ipv4Addr, prefix: u8) -> Result<(), NetlinkError> {
    request(|handle| async move {
        idempotent(handle.address().add_ip(link, ip.into(), prefix).execute().await)
    })
    .await
}

/// Sets the MTU at both ends of a pod's veth pair.
pub async fn set_pod_mtu(pod: &Namespace, bridge: u32, mtu: u32) -> Result<(), NetlinkError> {
    let inside = request_in(Some(pod), |handle| async move { by_name(&handle, POD_DEVICE).await });
    let inside = inside.await?;
    let Some(peer) = inside.peer.filter(|_| inside.mtu != mtu) else { return Ok(()) };
    let outside = request(|handle| async move { by_index(&handle, peer).await }).await?;
    // A pod with NET_ADMIN could name any of the machine's devices as its peer.
    if outside.bridge != Some(bridge) || outside.peer != Some(inside.index) {
        return Err(NetlinkError::ForeignDevice);
    }
    request_in(Some(pod), |handle| async move { raise(&handle, inside.index, mtu).await }).await?;
    request(|handle| async move { raise(&handle, peer, mtu).await }).await
}

/// The smallest MTU of the devices that have a default route.
pub async fn default_route_mtu() -> Result<Option<u32>, NetlinkError> {
    request(|handle| async move {
        let routes = routes(&handle).await?;
        let is_default = |route: &&RouteMessage| {
            route.header.destination_prefix_length == 0
                && route.header.table == RouteHeader::RT_TABLE_MAIN
        };
        let mut mtus = Vec::new();
        for attribute in routes.iter().filter(is_default).flat_map(|route| &route.attributes) {
            if let RouteAttribute::Oif(index) = attribute {
                mtus.push(by_index(&handle, *index).await?.mtu);
            }
        }
        Ok(mtus.into_iter().min())
    })
    .await
}

/// Enables hairpin mode on all ports of a bridge, so that frames can leave through the port they
/// arrived on.
pub async fn enable_hairpin(bridge: u32) -> Result<(), NetlinkError> {
    let has_hairpin = |attribute: &LinkAttribute| {
        let LinkAttribute::LinkInfo(infos) = attribute else { return false };
        infos.iter().any(|info| {
            matches!(info, LinkInfo::PortData(InfoPortData::BridgePort(settings))
                if settings.contains(&InfoBridgePort::HairpinMode(true)))
        })
    };
    request(|handle| async move {
        let ports = dump(|| handle.link().dump().match_master(bridge).execute()).await?;
        for port in ports.iter().filter(|port| !port.attributes.iter().any(has_hairpin)) {
            let link = LinkBridgePort::new(port.header.index).hairpin(true).build();
            idempotent(handle.link().set_port(link).execute().await)?;
        }
        Ok(())
    })
    .await
}

/// Creates an in-kernel WireGuard device.
pub async fn add_wireguard(name: &str) -> Result<(), NetlinkError> {
    request(|handle| handle.link().add(LinkWireguard::new(name).build()).execute()).await
}

/// How a namespace is connected to the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// Name of the host end of the veth pair.
    pub port: String,
    /// Without a bridge, the host end gets the address `gateway`.
    pub bridge: Option<u32>,
    pub mtu: u32,
    pub cidr: Ipv4Net,
    pub address: Ipv4Addr,
    pub gateway: Ipv4Addr,
}

/// Connects an empty namespace to the host with a veth pair, as Docker connects a pod. Replaces
/// any existing pair of that name.
pub async fn attach(namespace: &Namespace, to: &Attachment) -> Result<(), NetlinkError> {
    let Attachment { port, bridge, mtu, cidr, address, gateway } = to.clone();
    // The inner end is created on the host and then moved, so its name must be unique on the host.
    let inner = &format!("{port}i");
    let (port, descriptor) = (&port, namespace.descriptor());
    request(|handle| async move {
        if let Some(old) = link_index(port) {
            idempotent(handle.link().del_ifindex(old).execute().await)?;
        }
        handle.link().add(LinkVeth::new(port, inner).build()).execute().await?;
        let moved = LinkUnspec::new_with_name(inner).setns_by_fd(descriptor).build();
        handle.link().set(moved).execute().await?;
        let mut outer = LinkUnspec::new_with_name(port).mtu(mtu).up();
        if let Some(bridge) = bridge {
            outer = outer.controller(bridge);
        } else {
            let index = by_name(&handle, port).await?.index;
            handle.address().add_ip(index, gateway.into(), cidr.prefix()).execute().await?;
        }
        handle.link().set(outer.build()).execute().await
    })
    .await?;
    request_in(Some(namespace), |handle| async move {
        let index = by_name(&handle, inner).await?.index;
        raise(&handle, index, mtu).await?;
        handle.address().add_ip(index, address.into(), cidr.prefix()).execute().await?;
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(gateway).build();
        handle.route().add(route).execute().await
    })
    .await
}
