//! IPv6 listeners of the API. They open on the interface of the master's IPv4 address, so a master
//! on a private network stays off the machine's public one.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};

use quorate_host::{Bound, Listener, Stream};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::ACCEPT_BACKOFF;

/// The kernel's list of addresses, which unlike `getifaddrs` has their flags.
const ADDRESSES_FILE: &str = "/proc/net/if_inet6";
/// `IFA_F_TEMPORARY` (replaced daily), `IFA_F_DADFAILED` and `IFA_F_TENTATIVE`.
const UNSTABLE: u32 = 0x01 | 0x08 | 0x40;
const MAX_ADDRESSES: usize = 8;
const BACKLOG: u16 = 1024;

/// A connection, and its client's address.
pub type Accepted = (Stream, SocketAddr);

/// The open ports. Dropping it closes them.
pub struct Ipv6Listeners {
    ipv4: SocketAddrV4,
    accepted: mpsc::Sender<Accepted>,
    open: BTreeMap<Ipv6Addr, DropGuard>,
}

impl Ipv6Listeners {
    /// Opens nothing yet. `ipv4` is the master's own listener.
    #[must_use]
    pub fn new(ipv4: SocketAddrV4, accepted: mpsc::Sender<Accepted>) -> Self {
        Self { ipv4, accepted, open: BTreeMap::new() }
    }

    pub fn addresses(&self) -> impl Iterator<Item = Ipv6Addr> {
        self.open.keys().copied()
    }

    /// Closes the ports. Established connections go on.
    pub fn close(&mut self) {
        self.open.clear();
    }

    /// Listens on the interface's current addresses, and on no other.
    ///
    /// # Errors
    /// Why one of them is not served, or that there is none.
    pub fn open(&mut self) -> Result<(), String> {
        let interface = interface_of(*self.ipv4.ip())?;
        let table = std::fs::read_to_string(ADDRESSES_FILE)
            .map_err(|error| format!("failed to read {ADDRESSES_FILE}: {error}"))?;
        let mut wanted = stable_addresses(&table, interface.as_deref());
        // Routed hosts keep public addresses on `lo`, and a master on loopback may trust every client.
        wanted.retain(|ip| ip.is_loopback() || !self.ipv4.ip().is_loopback());
        self.open.retain(|ip, _| wanted.contains(ip));
        if wanted.is_empty() {
            let place = interface.as_deref().unwrap_or("the machine");
            return Err(format!(
                "{place} has no IPv6 address, except link-local or temporary ones"
            ));
        }
        let mut result = Ok(());
        for ip in wanted {
            if !self.open.contains_key(&ip) {
                result = result.and(self.listen(ip));
            }
        }
        result
    }

    fn listen(&mut self, ip: Ipv6Addr) -> Result<(), String> {
        let address = SocketAddr::from((ip, self.ipv4.port()));
        let listener =
            bind(address).map_err(|error| format!("failed to listen on {address}: {error}"))?;
        tracing::info!(%address, "opened API port");
        let stop = CancellationToken::new();
        // Task "IPv6 listener": retries on errors.
        tokio::spawn(accept(listener, self.accepted.clone(), stop.clone()));
        self.open.insert(ip, stop.drop_guard());
        Ok(())
    }
}

fn bind(address: SocketAddr) -> io::Result<Listener> {
    let bound = Bound::from(std::net::TcpListener::bind(address)?);
    bound.set_backlog(BACKLOG.into())?;
    bound.register()
}

/// A failed send means that the server has ended.
async fn accept(listener: Listener, accepted: mpsc::Sender<Accepted>, stop: CancellationToken) {
    while let Some(result) = stop.run_until_cancelled(listener.accept()).await {
        match result {
            Ok(connection) => drop(accepted.send(connection).await),
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    for connection in listener.drain(BACKLOG.into()) {
        drop(accepted.send(connection).await);
    }
}

/// `None` for a master that listens on all interfaces.
fn interface_of(ip: Ipv4Addr) -> Result<Option<String>, String> {
    if ip.is_unspecified() || ip.is_loopback() {
        return Ok(ip.is_loopback().then(|| "lo".to_owned()));
    }
    let mut all = nix::ifaddrs::getifaddrs()
        .map_err(|error| format!("failed to list the machine's addresses: {error}"))?;
    let own = all.find(|one| {
        one.address.as_ref().and_then(|it| it.as_sockaddr_in()).is_some_and(|it| it.ip() == ip)
    });
    let own = own.ok_or_else(|| format!("no interface has its address {ip}"))?;
    // An address can have a label, such as eth0:1.
    Ok(Some(own.interface_name.split(':').next().unwrap_or_default().to_owned()))
}

/// Parses [`ADDRESSES_FILE`].
fn stable_addresses(table: &str, interface: Option<&str>) -> Vec<Ipv6Addr> {
    let parse = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [address, _, _, _, flags, name] = fields[..] else { return None };
        let ip = Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?);
        let is_stable = u32::from_str_radix(flags, 16).ok()? & UNSTABLE == 0;
        let is_ours = interface.is_none_or(|wanted| wanted == name);
        (is_stable && is_ours && !ip.is_unicast_link_local()).then_some(ip)
    };
    let mut all: Vec<Ipv6Addr> = table.lines().filter_map(parse).collect();
    all.sort_unstable();
    all.truncate(MAX_ADDRESSES);
    all
}

#[cfg(test)]
#[path = "ipv6_test.rs"]
mod tests;
