//! End-to-end network check: tests DNS, ClusterIP, cross-node, outgoing and host port connections
//! from inside the pod network, and reports the result in a node condition. It contacts nothing
//! outside the cluster. See docs/reference/hosts.md.

pub mod outside;
mod peers;
mod probe;
mod report;

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_assignments::{NodeRoute, SharedAssignments};
use quorate_netlink as netlink;
use quorate_netlink::links::Attachment;
use quorate_objects::net::Ipv4Net;
use quorate_objects::pod;
use quorate_objects::pod_network::{self, Encryption};
use tokio::sync::watch;
use tracing::{info, warn};

use self::peers::{Peers, Targets};
use self::probe::{Message, Probe, ProbeError};
use self::report::Findings;
use super::bridge::NetworkState;
use super::host::{HostState, sysctl};
use super::ipam::probe_address;
use super::{overlay, publish};
use crate::condition::Reported;

const INTERVAL: Duration = Duration::from_secs(2);
/// Consecutive failed rounds before a failure is reported: long enough for the agent to repair a
/// flushed firewall first.
const FAILURE_THRESHOLD: u32 = 4;
/// While the API is reachable, it is checked only every third round, to reduce load on the masters.
const API_ROUNDS: u32 = 3;
/// Connection attempts to the ClusterIP after a failure, since one of its endpoints may be down.
const API_RETRIES: usize = 3;

/// Why the network check cannot run.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("failed to join the pod network: {source}; run the agent as root")]
    Join { source: ProbeError },
    #[error("the pod CIDR {cidr} is too small")]
    SmallCidr { cidr: Ipv4Net },
    #[error("the pod {namespace}/{name} has the check's address; replace it")]
    AddressTaken { namespace: String, name: String },
    #[error("the pod bridge is not on this machine; use a Docker that runs here as root")]
    NoBridge,
}

/// The `kubernetes` Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Api {
    pub cluster_ip: SocketAddrV4,
    pub masters: Vec<SocketAddrV4>,
}

/// The check's inputs and output.
pub struct Check {
    /// The node's address on one of the machine's interfaces.
    pub address: IpAddr,
    pub bridge: String,
    pub serves_dns: bool,
    pub assignments: SharedAssignments,
    pub network: watch::Receiver<NetworkState>,
    pub host: watch::Receiver<HostState>,
    /// `None` while the agent itself cannot reach any master.
    pub api: watch::Receiver<Option<Api>>,
    pub has_leader: watch::Receiver<bool>,
    pub condition: watch::Sender<Option<Reported>>,
}

/// State that is carried across rounds.
#[derive(Default)]
struct History {
    round: u32,
    dns: u32,
    cluster_ip: u32,
    outgoing: u32,
    host_port: u32,
    masters_reachable: bool,
    /// Whether the node's address was ever on an interface. If not, the node is behind NAT.
    had_address: bool,
}

struct Probes {
    inside: Probe,
    /// `None` on a node that other machines cannot reach.
    outside: Option<Probe>,
}

impl Probes {
    fn all(&self) -> impl Iterator<Item = &Probe> {
        std::iter::once(&self.inside).chain(&self.outside)
    }
}

fn count_failure(count: &mut u32, passed: bool) {
    *count = if passed { 0 } else { count.saturating_add(1) };
}

fn probe_of(route: &NodeRoute) -> Option<Ipv4Addr> {
    probe_address(route.range.parse().ok()?)
}

impl Check {
    /// Runs the check, and responds to other nodes' checks, until the future is dropped.
    pub async fn run(self) {
        let (peers, mut history) = (Mutex::default(), History::default());
        loop {
            let created = match self.attachment() {
                Ok(Some(attachment)) => Box::pin(self.create_probes(attachment))
                    .await
                    .map(Some)
                    .map_err(|source| CheckError::Join { source }),
                other => other.map(|_| None),
            };
            match created {
                Ok(Some(probes)) => tokio::select! {
                    () = self.receive(&probes.inside, &peers) => {}
                    _ = join_all(probes.all().map(Probe::accept)) => {}
                    () = self.rounds(&probes, &peers, &mut history) => {}
                },
                Ok(None) => tokio::time::sleep(probe::TIMEOUT / 4).await,
                Err(why) => {
                    self.report(Reported::unknown(pod_network::NOT_CHECKED, Some(why.to_string())));
                    tokio::time::sleep(INTERVAL).await;
                }
            }
        }
    }

    async fn create_probes(&self, attachment: Attachment) -> Result<Probes, ProbeError> {
        let outside =
            if self.address.is_loopback() { None } else { outside::create(&attachment).await? };
        Ok(Probes { inside: Probe::create(attachment).await?, outside })
    }

    /// How the probe attaches to the pod bridge; `None` while the node has no pod network.
    fn attachment(&self) -> Result<Option<Attachment>, CheckError> {
        let all = self.assignments.read();
        let cidr = all.pod_cidr().and_then(|cidr| cidr.parse::<Ipv4Net>().ok());
        let is_ready = *self.network.borrow() == NetworkState::Ready;
        let (Some(cidr), Some(mtu), true) = (cidr, self.host.borrow().mtu, is_ready) else {
            return Ok(None);
        };
        let (Some(gateway), Some(address)) = (cidr.nth(1), probe_address(cidr)) else {
            return Err(CheckError::SmallCidr { cidr });
        };
        let text = address.to_string();
        let mut running = all.pods().filter(|one| !pod::is_terminal(one));
        if let Some(holder) = running.find(|one| pod::pod_ip(one) == Some(&text)) {
            let [namespace, name] = [&holder.metadata.namespace, &holder.metadata.name]
                .map(|part| part.as_deref().unwrap_or_default());
            return Err(CheckError::AddressTaken {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            });
        }
        let bridge = netlink::link_index(&self.bridge).ok_or(CheckError::NoBridge)?;
        let port = self.bridge.replacen("qr", "qp", 1);
        Ok(Some(Attachment { port, bridge: Some(bridge), mtu, cidr, address, gateway }))
    }

    /// Responds to requests and records responses. Ignores senders other than the nodes' probes.
    async fn receive(&self, probe: &Probe, peers: &Mutex<Peers>) {
        loop {
            let Ok((from, message)) = probe.receive().await else {
                tokio::time::sleep(probe::TIMEOUT).await;
                continue;
            };
            // Any pod can send to this port, so filter with a cheap address check first.
            let is_probe = probe_address(Ipv4Net::new(from, probe.attachment.cidr.prefix()));
            if is_probe != Some(from) {
                continue;
            }
            if message.is_answer {
                peers.lock().record_answer(from, message.is_full_size);
            } else {
                probe.send(from, Message { is_answer: true, ..message });
            }
        }
    }

    /// Runs rounds until the probes must be replaced.
    async fn rounds(&self, probes: &Probes, peers: &Mutex<Peers>, history: &mut History) {
        while self.attachment().is_ok_and(|now| now.as_ref() == Some(&probes.inside.attachment))
            && !join_all(probes.all().map(Probe::is_intact)).await.contains(&false)
        {
            let next = tokio::time::sleep(INTERVAL);
            let findings = Box::pin(self.round(probes, peers, history)).await;
            let condition = findings.condition().or_else(|| {
                // The result is undecided, so clear any earlier failure, which no longer applies.
                let present = self.condition.borrow();
                let failed = present.as_ref().is_some_and(|one| one.status == "False");
                failed.then(|| Reported::passed("ChecksPassed"))
            });
            condition.into_iter().for_each(|condition| self.report(condition));
            next.await;
        }
    }

    async fn round(
        &self,
        probes: &Probes,
        peers: &Mutex<Peers>,
        history: &mut History,
    ) -> Findings {
        let probe = &probes.inside;
        let asked = peers.lock().begin_round(&self.targets());
        for (to, is_full_size) in asked.into_iter().flat_map(|to| [(to, false), (to, true)]) {
            probe.send(to, Message { is_answer: false, is_full_size });
        }
        let dns = async { !self.serves_dns || probe.resolves().await };
        let answers = tokio::time::sleep(probe::TIMEOUT);
        let forwarding = async {
            let Some(other) = &probes.outside else { return (true, true) };
            outside::connects(probe, other).await
        };
        let (resolves, (outgoing, host_port), (), ()) =
            tokio::join!(dns, forwarding, self.check_api(probe, history), answers);
        // Only a leader takes dead and booting nodes off the targets.
        if !*self.has_leader.borrow() {
            peers.lock().restart_undecided();
        }
        count_failure(&mut history.dns, resolves);
        count_failure(&mut history.outgoing, outgoing);
        count_failure(&mut history.host_port, host_port);
        history.round = history.round.wrapping_add(1);
        let has_address = netlink::interface_with(self.address).is_some();
        history.had_address |= has_address;
        let is_encrypted = self.assignments.read().encryption() == Encryption::WireGuard;
        Findings {
            peers: peers.lock().verdict(&self.targets()),
            dns: history.dns,
            cluster_ip: history.cluster_ip,
            outgoing: history.outgoing,
            host_port: history.host_port,
            masters_reachable: history.masters_reachable,
            lost_address: (history.had_address && !has_address).then_some(self.address),
            full_conntrack: sysctl::full_conntrack_table(),
            tunnel_port: if is_encrypted { pod_network::WIREGUARD_PORT } else { overlay::PORT },
            mtu: probe.attachment.mtu,
        }
    }

    async fn check_api(&self, probe: &Probe, history: &mut History) {
        let Some(Api { cluster_ip, masters }) = self.api.borrow().clone() else {
            history.cluster_ip = 0;
            return;
        };
        let connects = if history.cluster_ip > 0 {
            let attempts = [cluster_ip; API_RETRIES];
            let (through, direct) =
                tokio::join!(probe.connects(&attempts), probe.connects(&masters));
            history.masters_reachable = direct;
            through
        } else {
            !history.round.is_multiple_of(API_ROUNDS) || probe.connects(&[cluster_ip]).await
        };
        count_failure(&mut history.cluster_ip, connects);
    }

    fn targets(&self) -> Targets {
        let routes = self.assignments.read().routes();
        let checked = routes.into_iter().filter(|(_, route)| route.answers_checks);
        checked.filter_map(|(node, route)| Some((probe_of(&route)?, node))).collect()
    }

    fn report(&self, condition: Reported) {
        let Reported { reason, message, .. } = condition.clone();
        match (publish(&self.condition, Some(condition)), message) {
            (true, Some(error)) => warn!(reason, error, "the network check did not pass"),
            (true, None) => info!("the network check passed"),
            (false, _) => {}
        }
    }
}
