//! Network checks: this machine's address and ports, CIDR overlaps, and round trips to the masters.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use futures::future::join_all;
use hyper::Uri;
use quorate_cli::context::Context;
use quorate_objects::net::Ipv4Net;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::finding::{Finding, Level};
use crate::machine::{CLIENT_PORT, PEER_PORT};

/// The agent's API load balancer, on loopback, and its VXLAN overlay.
pub const ENDPOINT_PORT: u16 = 7000;
const OVERLAY_PORT: u16 = 7201;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const DOCKER_TIMEOUT: Duration = Duration::from_secs(2);
/// The fastest of this many TCP handshakes counts as the round trip.
const HANDSHAKES: usize = 3;
/// Every write waits for a round trip between masters.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(50);
/// Routes with a shorter prefix are default routes, such as a VPN's 0.0.0.0/1.
const MIN_ROUTE_PREFIX: u8 = 8;

/// A description of a network, and its addresses.
type Network = (String, Ipv4Net);

/// Checks that the address belongs to this machine. If it is not `required`, a missing one is only a
/// warning: a new node's may be a NAT address.
pub fn address(address: Ipv4Addr, required: bool) -> Finding {
    const CHECK: &str = "address";
    if !address.is_loopback() && has_only_ipv6(&machine_addresses()) {
        return Finding::new(
            CHECK,
            if required { Level::Failure } else { Level::Warning },
            "this machine has only IPv6 addresses, but masters, nodes and pods use IPv4 between \
             them",
            "give each machine an IPv4 address at which the others reach it; a private network or \
             a VPN will do, and visitors can still use IPv6 (docs/ipv6.md)",
        );
    }
    if address.is_unspecified() {
        return Finding::skipped(CHECK, "pass --address to check this machine's address");
    }
    match TcpListener::bind((address, 0)) {
        Err(error) => Finding::new(
            CHECK,
            if required { Level::Failure } else { Level::Warning },
            format!("--address {address}: cannot listen on it: {error}"),
            "use one of this machine's addresses, which `ip address` lists; if an installed \
             machine's address has changed, run `quorate set-address`; behind NAT, pass the \
             translated address as --advertise-address",
        ),
        Ok(_) if address.is_loopback() => Finding::warning(
            CHECK,
            format!("{address} is a loopback address, which pods and other machines cannot reach"),
            "pass this machine's network address as --address",
        ),
        Ok(_) => Finding::ok(CHECK, format!("{address} belongs to this machine")),
    }
}

/// With their interfaces; empty if they cannot be listed.
fn machine_addresses() -> Vec<(String, IpAddr)> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|one| {
        let address = one.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        let ip = v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))?;
        Some((one.interface_name, ip))
    });
    all.collect()
}

/// Counts only the addresses that other machines could reach, so not those of containers' bridges.
fn has_only_ipv6(addresses: &[(String, IpAddr)]) -> bool {
    let is_reachable = |(interface, ip): &&(String, IpAddr)| {
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let is_docker = interface.starts_with("docker")
            || (interface.starts_with("br-") && interface.len() == "br-0123456789ab".len());
        !(ip.is_loopback() || is_link_local || is_docker || interface.starts_with("qr"))
    };
    let mut reachable = addresses.iter().filter(is_reachable).peekable();
    reachable.peek().is_some() && reachable.all(|(_, ip)| ip.is_ipv6())
}

fn port_in_use(level: Level, message: String, port: u16) -> Finding {
    let remedy = format!("stop the process that uses it; `ss -lnptu sport = :{port}` names it");
    Finding::new("ports", level, message, remedy)
}

fn master_port(address: Ipv4Addr, port: u16) -> Option<Finding> {
    let error = TcpListener::bind((address, port)).err()?;
    let message =
        format!("--address {address}: a master cannot listen on port {port} there: {error}");
    Some(port_in_use(Level::Failure, message, port))
}

/// Checks that a master and an agent that are not running yet can bind their ports.
pub fn free_ports(address: Ipv4Addr, master: bool, agent: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    if master {
        findings.extend([CLIENT_PORT, PEER_PORT].iter().filter_map(|p| master_port(address, *p)));
    }
    if agent {
        let endpoint = TcpListener::bind((Ipv4Addr::LOCALHOST, ENDPOINT_PORT)).err();
        let overlay = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, OVERLAY_PORT)).err();
        for (error, port, user) in [
            (endpoint, ENDPOINT_PORT, "the agent's API load balancer"),
            (overlay, OVERLAY_PORT, "the VXLAN overlay"),
        ] {
            findings.extend(error.map(|error| {
                let message = format!("port {port}, which {user} needs, is unavailable: {error}");
                port_in_use(Level::Warning, message, port)
            }));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::ok("ports", "all required ports are free"));
    }
    findings
}

/// Checks that the installed master and agent are listening.
pub async fn listening(address: Ipv4Addr, master: bool, agent: bool) -> Vec<Finding> {
    let sockets = [
        (master, "master", SocketAddr::from((address, CLIENT_PORT))),
        (master, "master", SocketAddr::from((address, PEER_PORT))),
        (agent, "agent", SocketAddr::from((Ipv4Addr::LOCALHOST, ENDPOINT_PORT))),
    ];
    let mut findings = Vec::new();
    for (_, service, socket) in sockets.into_iter().filter(|(expected, ..)| *expected) {
        findings.push(match handshake(socket).await {
            Ok(_) => Finding::ok("ports", format!("the {service} is listening on {socket}")),
            // Without a firewall, the kernel would refuse the connection at once.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Finding::failure(
                "ports",
                format!("connections from this machine to the {service} on {socket} time out"),
                "let the firewall accept loopback traffic; see \"Firewalls\" in \
                 docs/reference/hosts.md",
            ),
            Err(error) => Finding::failure(
                "ports",
                format!("the {service} is not listening on {socket}: {error}"),
                format!(
                    "run `systemctl start quorate-{service}`, and see `journalctl -u \
                     quorate-{service}`"
                ),
            ),
        });
    }
    findings
}

async fn handshake(socket: SocketAddr) -> io::Result<Duration> {
    let start = Instant::now();
    timeout(CONNECT_TIMEOUT, TcpStream::connect(socket)).await??;
    Ok(start.elapsed())
}

async fn round_trip(url: &str) -> io::Result<Duration> {
    let uri: Uri = url.parse().map_err(io::Error::other)?;
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("http") { 80 } else { 443 });
    let host = format!("{}:{port}", uri.host().unwrap_or_default());
    let sockets: Vec<SocketAddr> = timeout(CONNECT_TIMEOUT, lookup_host(host)).await??.collect();
    // Masters listen on IPv4.
    let socket = sockets.iter().find(|socket| socket.is_ipv4()).or(sockets.first());
    let socket = *socket.ok_or_else(|| io::Error::other("the host has no address"))?;
    let mut fastest = Duration::MAX;
    for _ in 0..HANDSHAKES {
        fastest = fastest.min(handshake(socket).await?);
    }
    Ok(fastest)
}

/// Measures the TCP round trip to each master. An unreachable one only warns: the list may be
/// outdated, and the cluster check judges availability.
pub async fn round_trips(urls: &[String]) -> Vec<Finding> {
    const CHECK: &str = "round-trip";
    let times = join_all(urls.iter().map(|url| round_trip(url))).await;
    let judge = |(url, time): (&String, io::Result<Duration>)| match time {
        Ok(time) if time > SLOW_ROUND_TRIP => Finding::warning(
            CHECK,
            format!("the round trip to {url} takes {time:.1?}"),
            "keep the masters in one region, or raise their --heartbeat-ms and --election-ms",
        ),
        Ok(time) => Finding::ok(CHECK, format!("{time:.1?} to {url}")),
        Err(error) => Finding::warning(
            CHECK,
            format!("cannot connect to the master at {url}: {error}"),
            "check that it is running, and that firewalls allow the port",
        ),
    };
    urls.iter().zip(times).map(judge).collect()
}

/// Docker's networks, except those of Quorate's nodes.
pub async fn docker_networks(context: &Context, docker: &str) -> Vec<Network> {
    let listed = timeout(DOCKER_TIMEOUT, (context.hooks.subnets)(docker.to_owned())).await;
    // Without the list, the routes to Docker's bridges show the same overlaps.
    let networks = listed.ok().and_then(Result::ok).unwrap_or_default();
    let foreign = networks.into_iter().filter(|(name, _)| !name.starts_with("quorate-"));
    foreign.map(|(name, cidr)| (format!("the Docker network {name}"), cidr)).collect()
}

/// Parses `/proc/net/route`, without default routes and those of Quorate's own interfaces.
fn routes(table: &str) -> Vec<Network> {
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let number = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok();
        let destination = Ipv4Addr::from(number(1)?.to_ne_bytes());
        let prefix = u8::try_from(number(7)?.count_ones()).ok()?;
        let interface = *fields.first()?;
        let foreign = interface != "lo" && !interface.starts_with("qr");
        (foreign && prefix >= MIN_ROUTE_PREFIX)
            .then(|| (format!("a route on {interface}"), Ipv4Net::new(destination, prefix)))
    };
    table.lines().filter_map(route).collect()
}

/// Checks the pod and Service CIDRs against each other, the address, `networks` and the routes.
pub fn cidrs(address: Ipv4Addr, cidrs: &[Ipv4Net], mut networks: Vec<Network>) -> Vec<Finding> {
    let table = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    for route in routes(&table) {
        if networks.iter().all(|(_, known)| *known != route.1) {
            networks.push(route);
        }
    }
    networks.push(("this machine's address".to_owned(), Ipv4Net::new(address, 32)));
    overlaps(cidrs, networks)
}

fn overlaps(cidrs: &[Ipv4Net], mut networks: Vec<Network>) -> Vec<Finding> {
    const CHECK: &str = "cidrs";
    let mut findings = Vec::new();
    for cidr in cidrs {
        let overlapping = networks.iter().filter(|(_, other)| cidr.overlaps(other));
        let names: Vec<_> = overlapping.map(|(name, other)| format!("{name} ({other})")).collect();
        findings.push(if names.is_empty() {
            Finding::ok(CHECK, format!("{cidr} overlaps no other network"))
        } else {
            Finding::warning(
                CHECK,
                format!("{cidr} overlaps {}", names.join(", ")),
                "move that network, or create the cluster with another --pod-cidr or \
                 --service-cidr; they cannot be changed later",
            )
        });
        networks.push(("the cluster's other CIDR".to_owned(), *cidr));
    }
    findings
}

#[cfg(test)]
#[path = "network_test.rs"]
mod tests;
