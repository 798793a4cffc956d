//! Links, addresses and routes of this machine, through rtnetlink. Every operation opens its own
//! socket and has a timeout.

pub mod bridge;
pub mod links;
pub mod netns;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures::{Stream, TryStreamExt as _};
use quorate_objects::net::Ipv4Net;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteIpTunnel, RouteLwTunnelEncap, RouteMessage, RouteScope,
    RouteType,
};
use rtnetlink::{
    AddressMessageBuilder, Error, Handle, LinkBridge, LinkMessageBuilder, LinkUnspec, LinkVxlan,
    RouteMessageBuilder,
};

use self::links::POD_DEVICE;
use self::netns::Namespace;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of the agent's address leases. An address with a longer one belongs to a DHCP
/// client.
const MAX_LEASE_SECONDS: u32 = 60;
/// The kernel's routing table of the machine's own addresses.
const LOCAL_TABLE: u32 = 255;
/// The loopback device has this index in every network namespace.
const LOOPBACK: u32 = 1;

/// A failed netlink operation.
#[derive(Debug, thiserror::Error)]
pub enum NetlinkError {
    /// The kernel rejected the request.
    #[error(transparent)]
    Kernel(io::Error),
    #[error(transparent)]
    Protocol(Box<Error>),
    #[error("failed to open a netlink socket: {source}")]
    Open { source: io::Error },
    #[error("the netlink socket closed")]
    Closed,
    #[error("the netlink request timed out")]
    Timeout,
    #[error("its {POD_DEVICE} does not lead to the pod bridge")]
    ForeignDevice,
}

async fn request<T, F>(operation: impl FnOnce(Handle) -> F) -> Result<T, NetlinkError>
where
    F: Future<Output = Result<T, Error>>,
{
    request_in(None, operation).await
}

/// Runs a request in `namespace`, or on the host if it is `None`.
async fn request_in<T, F>(
    namespace: Option<&Namespace>,
    operation: impl FnOnce(Handle) -> F,
) -> Result<T, NetlinkError>
where
    F: Future<Output = Result<T, Error>>,
{
    let opened = match namespace {
        Some(namespace) => namespace.run(rtnetlink::new_connection).await,
        None => rtnetlink::new_connection(),
    };
    // Keep `handle` and `_notifications` alive: once both are dropped, the connection ends and
    // truncates pending responses.
    let (connection, handle, _notifications) =
        opened.map_err(|source| NetlinkError::Open { source })?;
    tokio::select! {
        result = operation(handle.clone()) => result.map_err(|error| match error {
            Error::NetlinkError(message) => NetlinkError::Kernel(message.to_io()),
            other => NetlinkError::Protocol(Box::new(other)),
        }),
        _ = connection => Err(NetlinkError::Closed),
        () = tokio::time::sleep(TIMEOUT) => Err(NetlinkError::Timeout),
    }
}

/// Collects a dump, and repeats one that a concurrent change has interrupted.
async fn dump<T, S>(start: impl Fn() -> S) -> Result<Vec<T>, Error>
where
    S: Stream<Item = Result<T, Error>>,
{
    loop {
        match start().try_collect().await {
            Err(Error::IncompleteDump) => {}
            complete => return complete,
        }
    }
}

async fn routes(handle: &Handle) -> Result<Vec<RouteMessage>, Error> {
    dump(|| handle.route().dump().match_family(AddressFamily::Inet).execute()).await
}

/// Treats "already exists" and "not found" errors as success.
fn idempotent(result: Result<(), Error>) -> Result<(), Error> {
    let done = |message: &rtnetlink::packet_core::ErrorMessage| {
        let error = message.to_io();
        matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::AddrNotAvailable)
            || matches!(error.raw_os_error(), Some(nix::libc::ESRCH | nix::libc::ENODEV))
    };
    match result {
        Err(Error::NetlinkError(message)) if done(&message) => Ok(()),
        other => other,
    }
}

#[must_use]
pub fn link_index(name: &str) -> Option<u32> {
    nix::net::if_::if_nametoindex(name).ok()
}

/// Filters `devices` down to those that exist.
pub fn existing_links(devices: &[String]) -> Vec<String> {
    devices.iter().filter(|device| link_index(device).is_some()).cloned().collect()
}

/// The indices of the links whose names begin with `prefix`.
#[must_use]
pub fn links_named(prefix: &str) -> Vec<u32> {
    let Ok(links) = nix::net::if_::if_nameindex() else { return Vec::new() };
    let named = links.iter().filter(|link| link.name().to_bytes().starts_with(prefix.as_bytes()));
    named.map(nix::net::if_::Interface::index).collect()
}

#[must_use]
pub fn interface_with(address: IpAddr) -> Option<String> {
    let (label, _) = local_addresses().ok()?.into_iter().find(|(_, ip)| *ip == address)?;
    // An alias is labelled like "eth0:1".
    label.split(':').next().map(str::to_owned)
}

/// The machine's IPv4 addresses, each with the name of its interface.
pub fn local_addresses() -> nix::Result<Vec<(String, Ipv4Addr)>> {
    let addresses = nix::ifaddrs::getifaddrs()?.filter_map(|found| {
        let ip = found.address.as_ref()?.as_sockaddr_in()?.ip();
        Some((found.interface_name, ip))
    });
    Ok(addresses.collect())
}

/// Creates a VXLAN-GPE device whose destinations come from routes, and brings it up.
pub async fn add_tunnel(name: &str, mtu: u32, port: u16) -> Result<(), NetlinkError> {
    let link = LinkMessageBuilder::<LinkVxlan>::new(name).collect_metadata(true).learning(false);
    let link = link.gpe().port(port).mtu(mtu).build();
    let up = LinkUnspec::new_with_name(name).up().build();
    request(|handle| async move {
        idempotent(handle.link().add(link).execute().await)?;
        handle.link().set(up).execute().await
    })
    .await
}

pub async fn delete_link(link: u32) -> Result<(), NetlinkError> {
    request(|handle| async move { idempotent(handle.link().del_ifindex(link).execute().await) })
        .await
}

/// Makes a bridge pass its traffic through netfilter.
pub async fn enable_bridge_netfilter(name: &str) -> Result<(), NetlinkError> {
    let link = LinkBridge::new(name).up().nf_call_iptables(true).nf_call_ip6tables(true).build();
    request(|handle| handle.link().change(link).execute()).await
}

/// Adds a /32 address that the kernel removes after `lifetime`, or renews it.
pub async fn lease_address(
    link: u32,
    ip: Ipv4Addr,
    lifetime: Duration,
) -> Result<(), NetlinkError> {
    let seconds = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX).min(MAX_LEASE_SECONDS);
    let address = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(link).address(ip, 32);
    let lease = address.lifetimes(seconds, seconds).build();
    request(|handle| handle.address().replace(lease).execute()).await
}

/// The addresses that [`lease_address`] has put on a link.
pub async fn leased_addresses(link: u32) -> Result<Vec<Ipv4Addr>, NetlinkError> {
    let all = request(|handle| async move {
        dump(|| handle.address().dump().match_ifindex(link).execute()).await
    })
    .await?;
    let leased = |message: &AddressMessage| {
        let (mut ip, mut short_lived) = (None, false);
        for attribute in &message.attributes {
            match attribute {
                AddressAttribute::Local(IpAddr::V4(address)) => ip = Some(*address),
                AddressAttribute::CacheInfo(lease) => {
                    short_lived = lease.ifa_valid <= MAX_LEASE_SECONDS;
                }
                _ => {}
            }
        }
        ip.filter(|_| short_lived && message.header.prefix_len == 32)
    };
    Ok(all.iter().filter_map(leased).collect())
}

/// Deletes a /32 address.
pub async fn delete_address(link: u32, ip: Ipv4Addr) -> Result<(), NetlinkError> {
    let address = AddressMessageBuilder::<Ipv4Addr>::new().ifindex(link).address(ip, 32).build();
    request(|handle| async move { idempotent(handle.address().del(address).execute().await) }).await
}

/// Where the tunnel sends the packets for one network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TunnelRoute {
    /// The remote tunnel endpoint. Unspecified (0.0.0.0) if the device selects the peer, as
    /// WireGuard does.
    pub remote: Ipv4Addr,
    /// The outer source address. If unspecified (0.0.0.0), the kernel chooses.
    pub local: Ipv4Addr,
    /// The inner source address of packets that the host itself sends through the tunnel.
    pub source: Ipv4Addr,
}

/// Routes by destination.
pub type TunnelRoutes = BTreeMap<Ipv4Net, TunnelRoute>;

pub async fn tunnel_routes(link: u32) -> Result<TunnelRoutes, NetlinkError> {
    let all = request(|handle| async move { routes(&handle).await }).await?;
    let through_link =
        |route: &&RouteMessage| route.attributes.contains(&RouteAttribute::Oif(link));
    Ok(all.iter().filter(through_link).filter_map(tunnel_route).collect())
}

fn tunnel_route(route: &RouteMessage) -> Option<(Ipv4Net, TunnelRoute)> {
    let (mut network, mut source) = (None, None);
    let (mut remote, mut local) = (Ipv4Addr::UNSPECIFIED, Ipv4Addr::UNSPECIFIED);
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(ip)) => network = Some(*ip),
            RouteAttribute::PrefSource(RouteAddress::Inet(ip)) => source = Some(*ip),
            RouteAttribute::Encap(options) => {
                for option in options {
                    match option {
                        RouteLwTunnelEncap::Ip(RouteIpTunnel::Destination(ip)) => remote = *ip,
                        RouteLwTunnelEncap::Ip(RouteIpTunnel::Source(ip)) => local = *ip,
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    let network = Ipv4Net::new(network?, route.header.destination_prefix_length);
    Some((network, TunnelRoute { remote, local, source: source? }))
}

/// Deletes the `delete` routes of a tunnel device, and adds or replaces the `set` routes.
pub async fn change_tunnel_routes(
    link: u32,
    delete: Vec<Ipv4Net>,
    set: TunnelRoutes,
) -> Result<(), NetlinkError> {
    let to = move |network: Ipv4Net| {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static().output_interface(link);
        route.destination_prefix(network.network(), network.prefix()).scope(RouteScope::Link)
    };
    request(|handle| async move {
        for network in delete {
            idempotent(handle.route().del(any_origin(to(network))).execute().await)?;
        }
        for (network, TunnelRoute { remote, local, source }) in set {
            let tunnel = vec![
                RouteIpTunnel::Id(0),
                RouteIpTunnel::Destination(remote),
                RouteIpTunnel::Source(local),
            ];
            let route = to(network).pref_source(source);
            let route = if remote.is_unspecified() { route } else { route.encap_ip(tunnel) };
            handle.route().replace(route.build()).execute().await?;
        }
        Ok(())
    })
    .await
}

/// Deletes and adds `local` routes, which make the host accept packets for an address.
pub async fn change_local_routes(
    delete: Vec<Ipv4Addr>,
    add: Vec<Ipv4Addr>,
) -> Result<(), NetlinkError> {
    let to = |ip| {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static().output_interface(LOOPBACK);
        let route = route.destination_prefix(ip, 32).table_id(LOCAL_TABLE);
        route.kind(RouteType::Local).scope(RouteScope::Host)
    };
    request(|handle| async move {
        for ip in delete {
            idempotent(handle.route().del(any_origin(to(ip))).execute().await)?;
        }
        for ip in add {
            handle.route().replace(to(ip).build()).execute().await?;
        }
        Ok(())
    })
    .await
}

/// Clears the route's protocol, so that a delete also matches routes that older releases added with
/// `ip route`.
fn any_origin(route: RouteMessageBuilder<Ipv4Addr>) -> RouteMessage {
    route.protocol(rtnetlink::packet_route::route::RouteProtocol::Unspec).build()
}
