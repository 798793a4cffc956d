//! Turns the results of the checks into the node's condition, with a remedy. No I/O.

use std::net::IpAddr;

use quorate_objects::pod_network;

use super::FAILURE_THRESHOLD;
use super::peers::Verdict;
use super::probe::PORT;
use crate::condition::Reported;
use crate::name_list;

const FIREWALLS: &str = "see \"Firewalls\" in docs/reference/hosts.md";

/// The results of one round. The counts are consecutive failures.
pub struct Findings {
    pub peers: Verdict,
    pub dns: u32,
    pub cluster_ip: u32,
    pub outgoing: u32,
    pub host_port: u32,
    /// A master accepted a direct connection when the ClusterIP last failed.
    pub masters_reachable: bool,
    pub lost_address: Option<IpAddr>,
    /// The size of the conntrack table, if it is nearly full.
    pub full_conntrack: Option<u64>,
    pub tunnel_port: u16,
    pub mtu: u32,
}

impl Findings {
    /// The node condition; `None` while a check is failing but is still below the failure
    /// threshold.
    pub fn condition(&self) -> Option<Reported> {
        if let Some((reason, message)) = self.failure() {
            return Some(Reported::failed(reason, message));
        }
        let counts = [self.dns, self.cluster_ip, self.outgoing, self.host_port];
        let passed = self.peers == Verdict::Reachable && counts == [0; 4];
        passed.then(|| Reported::passed("ChecksPassed"))
    }

    fn failure(&self) -> Option<(&'static str, String)> {
        let Self { tunnel_port, mtu, .. } = self;
        let lost = self.lost_address.map(|address| {
            format!("the machine no longer has the node's address {address}; restore it")
        });
        let tunnel = format!(
            "check that UDP port {tunnel_port} is open between the nodes, that forwarding is \
             allowed, and that a machine behind NAT has --advertise-address; {FIREWALLS}"
        );
        if self.peers == Verdict::Isolated {
            let message = format!("its pods reach no other node's: {}", lost.unwrap_or(tunnel));
            return Some((pod_network::ISOLATED, message));
        }
        let conntrack = self.full_conntrack.map(|size| {
            format!(
                "the conntrack table of {size} entries is nearly full; raise \
                 net.netfilter.nf_conntrack_max"
            )
        });
        let peers = match &self.peers {
            Verdict::Unreachable(nodes) => Some((
                pod_network::NODES_UNREACHABLE,
                format!("its pods do not reach those of {}: {tunnel}", name_list(nodes)),
            )),
            Verdict::LargePacketsLost(nodes) => Some((
                "LargePacketsLost",
                format!(
                    "packets of {mtu} bytes are lost between its pods and those of {}; lower --mtu \
                     where it is too large, which may be on the other side",
                    name_list(nodes)
                ),
            )),
            _ => None,
        };
        let causes = lost.map(|message| ("AddressLost", message));
        let causes = causes.or(conntrack.map(|message| ("ConntrackFull", message)));
        causes.or(peers).or_else(|| self.service_failure()).or_else(|| self.firewall_failure())
    }

    fn firewall_failure(&self) -> Option<(&'static str, String)> {
        let (reason, text) = if self.outgoing >= FAILURE_THRESHOLD {
            (
                pod_network::EGRESS_BLOCKED,
                "its firewall blocks connections from pods to the outside: allow forwarding from \
                 the devices qr*",
            )
        } else if self.host_port >= FAILURE_THRESHOLD {
            (
                pod_network::HOST_PORTS_BLOCKED,
                "its firewall blocks connections from the outside to host ports: allow forwarding \
                 after DNAT",
            )
        } else {
            return None;
        };
        Some((reason, format!("{text}, or exempt the check's TCP port {PORT}; {FIREWALLS}")))
    }

    fn service_failure(&self) -> Option<(&'static str, String)> {
        let (reason, text) = if self.dns >= FAILURE_THRESHOLD {
            (
                "DNSUnreachable",
                "cluster DNS does not answer its pods: allow port 53 from the pod bridge",
            )
        } else if self.cluster_ip < FAILURE_THRESHOLD {
            return None;
        } else if self.masters_reachable {
            (
                "ClusterIPUnreachable",
                "its pods cannot connect to ClusterIPs: check the node's condition ServicesServed, \
                 and rules that drop the Service CIDR",
            )
        } else {
            ("APIUnreachable", "its pods cannot connect to the masters: allow their port for pods")
        };
        Some((reason, format!("{text}; {FIREWALLS}")))
    }
}
