//! Shared dependencies of the node's network components.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_assignments::SharedAssignments;
use quorate_objects::net::Ipv4Net;
use quorate_runtime::Runtime;
use quorate_runtime::docker::spec::Owner;
use tokio::sync::watch;

use crate::metrics::ServiceMetrics;

/// The masters that the `kubernetes` Service avoids.
#[derive(Clone, Debug, Default)]
pub struct AvoidedMasters {
    /// They cannot serve clients while another one can. Their connections are reset.
    pub lost: BTreeSet<SocketAddrV4>,
    /// One with a higher leader priority serves. They keep their connections.
    pub outranked: BTreeSet<SocketAddrV4>,
}

pub struct NetworkOptions {
    pub node_name: String,
    /// Initial master URLs.
    pub masters: Vec<String>,
    pub avoided_masters: watch::Receiver<AvoidedMasters>,
    pub data_dir: PathBuf,
    /// The address at which other machines reach this node.
    pub node_address: IpAddr,
    /// The node's address on the machine's interface, which differs behind 1:1 NAT.
    pub local_address: IpAddr,
    /// MTU of pod interfaces; `None` derives it from the host's.
    pub mtu: Option<u32>,
    /// CIDRs that restrict which of the host's other addresses serve NodePorts and load balancers.
    pub nodeport_addresses: Vec<Ipv4Net>,
    /// The program that runs the DNS server and the IPv6 relay; `None` runs neither.
    pub dns_program: Option<PathBuf>,
}

pub trait EventSink: Send + Sync {
    /// Records a Warning about an object, which is given as `namespace/name`.
    fn warn_about(&self, kind: &str, object: &str, reason: &str, message: String);
}

#[derive(Clone, Copy)]
pub struct NetworkInputs<'a> {
    pub options: &'a NetworkOptions,
    pub cluster: &'a str,
    pub data_dir: Option<&'a Path>,
    pub runtime: &'a Arc<dyn Runtime>,
    pub assignments: &'a SharedAssignments,
    pub metrics: &'a Arc<ServiceMetrics>,
    pub events: &'a Arc<dyn EventSink>,
}

impl NetworkInputs<'_> {
    /// Name of the pod bridge.
    pub fn bridge(&self) -> String {
        Owner { cluster: self.cluster.to_owned(), node: self.options.node_name.clone() }.bridge()
    }
}
