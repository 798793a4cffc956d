//! Shared context of a node's pod workers, and the error type and waiting reasons of their sync
//! steps.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use super::outbox::Outbox;
use super::volumes::service_account::TokenCache;
use crate::assignments::SharedAssignments;
use crate::eviction::{Evictions, PulledImages};
use crate::log_links::LogLinks;
use crate::metrics::AgentMetrics;
use crate::network::bridge::NetworkState;
use crate::network::host::HostState;
use crate::network::ipam::IpAllocator;
use crate::network::policy::PolicyEnforcer;
use crate::resources::{NodeResources, PodCgroups};
use crate::runtime::{HostInfo, Runtime, RuntimeError};
use crate::shutdown::Shutdown;

/// A reference of the container leads nowhere.
pub const CONFIG_ERROR: &str = "CreateContainerConfigError";
/// Waiting reason for a dependency that appears on its own, such as a PVC's volume; Kubernetes
/// shows no more specific one.
pub const CONTAINER_CREATING: &str = "ContainerCreating";
/// Waiting reason while the node has no pod network.
pub const NETWORK_NOT_READY: &str = "NetworkNotReady";
/// Waiting reason while the node cannot enforce a NetworkPolicy that selects the pod.
pub const POLICY_NOT_ENFORCED: &str = "NetworkPolicyNotEnforced";

/// What all workers of a node share.
pub struct Context {
    /// The engine.
    pub runtime: Arc<dyn Runtime>,
    /// Objects that pods refer to.
    pub objects: SharedAssignments,
    /// Where statuses go.
    pub outbox: Arc<Outbox>,
    /// Name of the node.
    pub node_name: String,
    /// Its address.
    pub node_address: IpAddr,
    /// The same on the machine's interface, for host ports and probes; it differs behind NAT.
    pub local_address: IpAddr,
    /// Name of the pod bridge.
    pub bridge: String,
    /// Has the pods' MTU.
    pub host_network: watch::Receiver<HostState>,
    /// Tokens of the pods' service accounts.
    pub tokens: TokenCache,
    /// Of the node's range, for its pods.
    pub addresses: IpAllocator,
    /// Where volumes are; none: the node has none.
    pub data_dir: Option<PathBuf>,
    /// Is there a pod network?
    pub network: watch::Receiver<NetworkState>,
    /// Holds containers back until their pod's NetworkPolicies are in force.
    pub policy: Arc<PolicyEnforcer>,
    /// What the engine and its machine support.
    pub host: HostInfo,
    /// The node's capacity and allocatable.
    pub resources: NodeResources,
    /// The pods' cgroups.
    pub cgroups: Arc<PodCgroups>,
    /// Which pods must be evicted or refused.
    pub evictions: Arc<Evictions>,
    /// How far a node shutdown has come.
    pub shutdown: Shutdown,
    /// Links to the containers' logs, for log shippers.
    pub log_links: LogLinks,
    /// The images that this agent pulled and may therefore remove.
    pub pulled: PulledImages,
    /// The node's Prometheus counters.
    pub metrics: Arc<AgentMetrics>,
}

/// Why a step failed.
pub enum StepError {
    /// A fault of the runtime, not of the pod.
    Runtime(RuntimeError),
    /// The pod's status tells it.
    Failed { reason: &'static str, message: String },
}

impl From<RuntimeError> for StepError {
    fn from(error: RuntimeError) -> Self {
        Self::Runtime(error)
    }
}
