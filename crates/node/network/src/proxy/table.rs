//! Configuration of the userspace proxy: its listen addresses and their endpoints.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// One address that the proxy listens on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frontend {
    /// "namespace/name" of the Service, for messages.
    pub service: String,
    /// Whether the address is a ClusterIP, shared by all agents on a host, rather than the node's
    /// own address.
    pub cluster_address: bool,
    /// Ready endpoints.
    pub backends: Vec<SocketAddr>,
    /// Former endpoints whose connections are reset.
    pub lost: Vec<SocketAddr>,
    /// Session affinity timeout.
    pub affinity: Option<Duration>,
}

/// All addresses to listen on.
pub type Table = BTreeMap<SocketAddr, Frontend>;
