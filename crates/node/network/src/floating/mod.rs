//! Floating addresses of load balancers: puts those that the leader has assigned to this node on an
//! interface, where the kernel answers ARP for them, and announces them.
//!
//! Each address has a short lifetime that the agent renews. It outlasts a restart of the agent, and
//! expires when the agent stays down. A node also gives an address up while a newer holder announces it.

mod claims;
mod handover;
mod link;
mod program;
mod provider;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Service;
use quorate_netlink as netlink;
use quorate_netlink::NetlinkError;
use quorate_objects::load_balancer::{AddressCommand, announcer, floating_address, is_proxied};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::claims::{Revisions, Rivals};
use self::handover::{Handover, Predecessors, predecessor};
use self::link::{Arp, HostAddress};
pub use self::provider::Provider;
use self::schedule::{Request, Requests};

const LIFETIME: Duration = Duration::from_secs(20);
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between retries, and between the first announcements of an address, which may be lost.
const TICK: Duration = Duration::from_millis(500);
const FIRST_ANNOUNCEMENTS: u32 = 5;
/// Periodic announcements keep an older holder from taking the address back.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);
/// How long an agent without a leader listens for a newer holder before it announces an adopted address.
const LISTEN_TIME: Duration = Duration::from_secs(7);
/// Maximum number of problems reported in the node condition.
const MAX_PROBLEMS: usize = 10;

/// Why a floating address is not announced.
#[derive(Debug, thiserror::Error)]
pub enum FloatingError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error("the machine already has that address; remove it from the pool")]
    AddressTaken,
    #[error("no Ethernet interface has its subnet or the node's address")]
    NoInterface,
    #[error("the host {mac} announces it with a newer assignment")]
    Yielded { mac: String },
    #[error("failed to send ARP: {source}; the agent needs CAP_NET_RAW and AF_PACKET")]
    Arp { source: std::io::Error },
    #[error("failed to list the network interfaces: {source}")]
    ListInterfaces { source: nix::Error },
}

/// Whether an agent with this node address can announce floating addresses. Agents on loopback
/// addresses cannot, because they share a machine.
#[must_use]
pub fn is_supported(node_address: IpAddr) -> bool {
    node_address.is_ipv4() && !node_address.is_loopback() && is_root()
}

/// Whether this machine has an address command. Without one it is not given an address that needs one.
#[must_use]
pub fn has_command() -> bool {
    program::Programs::default().has_any()
}

/// Whether the effective user is root. Unlike `geteuid`, this hides the real user from a simulated agent.
fn is_root() -> bool {
    let status = quorate_host::system_file("/proc/self/status");
    let ids = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    ids.and_then(|ids| ids.split_whitespace().nth(1)) == Some("0")
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assigned {
    addresses: Revisions,
    predecessors: Predecessors,
    /// The addresses that must also be claimed at a hosting provider.
    requests: Requests,
    /// Whether a leader has confirmed the assignments. Addresses loaded from disk may have moved to
    /// another node, so they are only kept if still on an interface.
    confirmed: bool,
}

impl Assigned {
    /// The addresses that `node` announces according to the Services.
    #[must_use]
    pub fn new(services: &[Arc<Service>], node: &str, cluster: &str, confirmed: bool) -> Self {
        let own = services.iter().filter(|service| announcer(service) == Some(node));
        // Without the Service's rules, its address would expose the node's own ports.
        let own = own.filter(|service| is_proxied(service));
        let own = own.filter_map(|service| Some((floating_address(service)?, service)));
        let requests = own.clone().filter_map(|(ip, one)| Some((ip, Request::of(one)?))).collect();
        // A copy of a cluster leaves the original's addresses alone.
        let own =
            own.filter(|(_, one)| AddressCommand::of(one).is_none_or(|it| it.cluster() == cluster));
        let revision =
            |service: &Service| service.metadata.resource_version.as_ref()?.parse::<u64>().ok();
        Self {
            addresses: own.clone().map(|(ip, one)| (ip, revision(one).unwrap_or(0))).collect(),
            predecessors: own.filter_map(|(ip, one)| Some((ip, predecessor(one)?))).collect(),
            requests,
            confirmed,
        }
    }

    /// The addresses to add, renew or announce now.
    fn due(&self, leases: &BTreeMap<Ipv4Addr, Lease>, now: Instant) -> Vec<Ipv4Addr> {
        let is_due = |ip: &Ipv4Addr| match leases.get(ip) {
            Some(lease) => lease.renew_at <= now || lease.announces(self.confirmed, now),
            None => self.confirmed,
        };
        self.addresses.keys().copied().filter(is_due).collect()
    }
}

/// The task's inputs and outputs.
pub struct Floating {
    pub node_address: IpAddr,
    /// The name of the node's nftables table for Services.
    pub table_name: String,
    /// `None` until the stored assignments are loaded.
    pub assigned: watch::Receiver<Option<Assigned>>,
    /// Errors for the addresses that could not be announced.
    pub problems: watch::Sender<Vec<String>>,
}

impl Floating {
    /// Runs until cancelled. The addresses stay on their interfaces for the next agent.
    pub async fn run(mut self, cancel: CancellationToken) {
        let IpAddr::V4(node_address) = self.node_address else { return };
        if !is_supported(self.node_address) {
            return;
        }
        let mut leases = Leases {
            node_address,
            held: BTreeMap::new(),
            arp: Arp::default(),
            rivals: Rivals::default(),
        };
        if let Err(error) = leases.adopt().await {
            warn!(%error, "failed to adopt floating addresses; they will expire and be added again");
        }
        let mut handover = Handover::new(&self.table_name);
        loop {
            let assigned = self.assigned.borrow_and_update().clone();
            if let Some(assigned) = assigned {
                // Install the handover rules first, because the announcement redirects traffic to
                // this node.
                handover.apply(&assigned.predecessors).await;
                let mut problems = leases.sync(&assigned).await;
                problems.truncate(MAX_PROBLEMS);
                for problem in problems.iter().filter(|p| !self.problems.borrow().contains(p)) {
                    warn!(error = problem, "failed to announce a floating address");
                }
                self.problems.send_if_modified(|old| std::mem::replace(old, problems) != *old);
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = self.assigned.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }
}

/// A floating address on an interface.
struct Lease {
    link: u32,
    since: Instant,
    renew_at: Instant,
    announce_at: Instant,
    announcements: u32,
}

impl Lease {
    fn new(link: u32, now: Instant) -> Self {
        Self { link, since: now, renew_at: now, announce_at: now, announcements: 0 }
    }

    fn announces(&self, confirmed: bool, now: Instant) -> bool {
        self.announce_at <= now && (confirmed || self.since + LISTEN_TIME <= now)
    }
}

/// The floating addresses that this machine currently holds.
struct Leases {
    node_address: Ipv4Addr,
    held: BTreeMap<Ipv4Addr, Lease>,
    arp: Arp,
    rivals: Rivals,
}

impl Leases {
    /// Adopts the addresses left by the previous agent.
    async fn adopt(&mut self) -> Result<(), FloatingError> {
        let all = link::host_addresses().await?;
        let links: BTreeSet<u32> = all
            .iter()
            .filter(|own| own.prefix == 32)
            .filter_map(|own| Some(own.link?.index))
            .collect();
        for index in links {
            for ip in netlink::leased_addresses(index).await? {
                // DHCP may have given the node a /32 with a short lease.
                if ip != self.node_address {
                    self.held.insert(ip, Lease::new(index, Instant::now()));
                }
            }
        }
        Ok(())
    }

    /// Releases, renews and announces addresses as needed, and returns the errors. A failed renewal
    /// or announcement is retried by the next call.
    async fn sync(&mut self, assigned: &Assigned) -> Vec<String> {
        let now = Instant::now();
        for ip in self.rivals.update(&assigned.addresses, &self.arp.heard(), now) {
            self.held.entry(ip).and_modify(|lease| lease.announce_at = now);
        }
        let is_lost = |ip: &Ipv4Addr| !assigned.addresses.contains_key(ip) || self.rivals.hold(*ip);
        let lost: Vec<Ipv4Addr> = self.held.keys().copied().filter(is_lost).collect();
        for ip in lost {
            let Some(lease) = self.held.remove(&ip) else { continue };
            match netlink::delete_address(lease.link, ip).await {
                Ok(()) => info!(%ip, "released floating address"),
                Err(error) => {
                    warn!(%ip, %error, "failed to delete floating address; it will expire")
                }
            }
        }
        let problem = |ip: Ipv4Addr, error: FloatingError| {
            format!("floating address {ip} is not announced: {error}")
        };
        let yielded = self.rivals.claims().map(|claim| {
            let mac = claim.mac.map(|byte| format!("{byte:02x}")).join(":");
            problem(claim.ip, FloatingError::Yielded { mac })
        });
        let mut problems: Vec<String> = yielded.collect();
        let mut due = assigned.due(&self.held, now);
        due.retain(|ip| !self.rivals.hold(*ip));
        if due.is_empty() {
            return problems;
        }
        let all = match link::host_addresses().await {
            Ok(all) => all,
            Err(error) => return vec![format!("floating addresses are not announced: {error}")],
        };
        for ip in due {
            if let Err(error) = self.hold(ip, &all, assigned).await {
                problems.push(problem(ip, error));
            }
        }
        problems
    }

    async fn hold(
        &mut self,
        ip: Ipv4Addr,
        all: &[HostAddress],
        assigned: &Assigned,
    ) -> Result<(), FloatingError> {
        // Leasing it would make the machine's own address expire.
        if !self.held.contains_key(&ip) && all.iter().any(|own| own.ip == ip) {
            return Err(FloatingError::AddressTaken);
        }
        let link = link::neighbour(all, ip, self.node_address).and_then(|own| own.link);
        let link = link.ok_or(FloatingError::NoInterface)?;
        let now = Instant::now();
        let lease = self.held.entry(ip).or_insert_with(|| Lease::new(link.index, now));
        if lease.link != link.index {
            // The address on the old interface is left to expire.
            *lease = Lease::new(link.index, now);
        }
        if lease.renew_at <= now {
            netlink::lease_address(link.index, ip, LIFETIME).await?;
            lease.renew_at = now + RENEW_INTERVAL;
        }
        let failed = |source| FloatingError::Arp { source };
        self.arp.listen(&link).map_err(failed)?;
        if lease.announces(assigned.confirmed, now) {
            let revision = assigned.addresses.get(&ip).copied().unwrap_or(0);
            self.arp.announce(&link, ip, revision).map_err(failed)?;
            if lease.announcements == 0 {
                info!(%ip, "announced floating address");
            }
            lease.announcements = lease.announcements.saturating_add(1);
            let is_new = lease.announcements < FIRST_ANNOUNCEMENTS;
            lease.announce_at = now + if is_new { TICK } else { ANNOUNCE_INTERVAL };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_paths_and_the_addresses_of_other_clusters() {
        let counts = |message: &str| {
            let row = |kind: &str, message: &str| {
                serde_json::json!({
                    "type": kind, "status": "True", "reason": "Test", "message": message,
                    "lastTransitionTime": "2026-01-01T00:00:00Z",
                })
            };
            let rows =
                [row("quorate.dev/Announced", "n1"), row("quorate.dev/AddressCommand", message)];
            let balancer = serde_json::json!({"ingress": [{"ip": "192.0.2.9"}]});
            let status = serde_json::json!({"conditions": rows, "loadBalancer": balancer});
            let status = serde_json::from_value(status).unwrap();
            let service = Arc::new(Service { status, ..Service::default() });
            let assigned = Assigned::new(&[service], "n1", "live", true);
            (assigned.addresses.len(), assigned.requests.len())
        };
        assert_eq!(counts("command=claim clusterID=live"), (1, 1));
        assert_eq!(counts("command=claim clusterID=other"), (0, 1));
        assert_eq!(counts("command=../../../bin/sh clusterID=live"), (1, 0));
    }

    #[test]
    fn an_unconfirmed_holder_listens_before_it_announces() {
        let now = Instant::now();
        let lease = Lease::new(2, now);
        assert!(!lease.announces(false, now + ANNOUNCE_INTERVAL + TICK));
        assert!(lease.announces(false, now + LISTEN_TIME));
    }

    #[test]
    fn unconfirmed_assignments_only_renew_held_addresses() {
        let (kept, gone) = (Ipv4Addr::new(192, 0, 2, 10), Ipv4Addr::new(192, 0, 2, 11));
        let now = Instant::now();
        let mut assigned = Assigned {
            addresses: [(kept, 1), (gone, 1)].into(),
            predecessors: Predecessors::new(),
            requests: Requests::new(),
            confirmed: false,
        };
        let mut leases = BTreeMap::from([(kept, Lease::new(2, now))]);
        assert_eq!(assigned.due(&leases, now), [kept]);
        leases.insert(kept, Lease { renew_at: now + RENEW_INTERVAL, ..Lease::new(2, now) });
        assert!(assigned.due(&leases, now).is_empty());
        assigned.confirmed = true;
        assert_eq!(assigned.due(&leases, now), [kept, gone]);
    }
}
