//! Configuration of the userspace proxy: its listen addresses and their endpoints.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// One address that the proxy listens on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frontend {
    /// "namespace/name" of the Service, for messages.
    pub service: String,
    /// A ClusterIP, which all agents of a host share; otherwise the node's own address.
    pub cluster_address: bool,
    /// Ready endpoints.
    pub backends: Vec<SocketAddr>,
    /// How long a client stays with its endpoint.
    pub affinity: Option<Duration>,
}

/// All addresses to listen on.
pub type Table = BTreeMap<SocketAddr, Frontend>;
