//! Shared context of a node's pod workers, and the error type and waiting reasons of their sync
//! steps.

use std::fmt::Display;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_assignments::{SharedAssignments, SharedLookup};
use quorate_csi::Csi;
use quorate_devices::DevicePlugins;
use quorate_log_archive::LogArchive;
use quorate_network::bridge::NetworkState;
use quorate_network::host::HostState;
use quorate_network::ipam::IpAllocator;
use quorate_network::policy::PolicyEnforcer;
use quorate_resources::reservation::Reservations;
use quorate_resources::{NodeResources, PodCgroups};
use quorate_runtime::{ContainerInfo, HostInfo, Runtime, RuntimeError};
use tokio::sync::watch;

use super::fencing::Fencing;
use super::host_ports::HostPorts;
use super::identities::Identities;
use super::outbox::Outbox;
use super::shutdown::Shutdown;
use super::tokens::TokenCache;
use crate::eviction::{Evictions, PulledImages};
use crate::images::PushedImages;
use crate::log_links::LogLinks;
use crate::metrics::AgentMetrics;

/// Waiting reason when a container's configuration cannot be resolved, such as a missing ConfigMap.
pub const CONFIG_ERROR: &str = "CreateContainerConfigError";
/// Waiting reason for a dependency that appears on its own, such as a PVC's volume; Kubernetes
/// shows no more specific one.
pub const CONTAINER_CREATING: &str = "ContainerCreating";
/// Waiting reason while the node has no pod network.
pub const NETWORK_NOT_READY: &str = "NetworkNotReady";
/// Waiting reason while the node cannot enforce a NetworkPolicy that selects the pod.
pub const POLICY_NOT_ENFORCED: &str = "NetworkPolicyNotEnforced";
/// Waiting reason while a fenced pod has no lease.
pub const NO_LEASE: &str = "WaitingForLease";
/// Waiting reason while a container cannot have the devices that it asks for.
pub const NO_DEVICES: &str = "WaitingForDevices";

/// State shared by all pod workers of a node.
pub struct Context {
    pub runtime: Arc<dyn Runtime>,
    /// Objects that pods refer to.
    pub objects: SharedAssignments,
    /// Queues statuses and Events for the leader.
    pub outbox: Arc<Outbox>,
    pub node_name: String,
    pub node_address: IpAddr,
    /// The node's address on its own interface, for host ports and probes. Differs from
    /// `node_address` behind NAT.
    pub local_address: IpAddr,
    pub bridge: String,
    /// Host network state, which provides the pod MTU.
    pub host_network: watch::Receiver<HostState>,
    /// Service account tokens.
    pub tokens: TokenCache,
    /// Holds pods back from volumes that are missing or stale.
    pub identities: Identities,
    /// Allocates pod IPs from the node's pod CIDR.
    pub addresses: IpAllocator,
    /// The data directory, which holds the volumes; `None` if the node has none.
    pub data_dir: Option<PathBuf>,
    pub network: watch::Receiver<NetworkState>,
    /// Holds containers back until their pod's NetworkPolicies are in force.
    pub policy: Arc<PolicyEnforcer>,
    /// Features that the container engine and its host support.
    pub host: HostInfo,
    /// The node's capacity and allocatable.
    pub resources: NodeResources,
    pub cgroups: Arc<PodCgroups>,
    /// Disk space for all that the agent writes on behalf of users.
    pub disk: Arc<Reservations>,
    /// Which pods must be evicted or refused.
    pub evictions: Arc<Evictions>,
    /// Holds fenced pods back until they have a lease.
    pub fencing: Arc<Fencing>,
    /// Which pods hold their host ports.
    pub host_ports: HostPorts,
    /// Progress of a graceful node shutdown.
    pub shutdown: Shutdown,
    /// Links to the containers' logs, for log shippers.
    pub log_links: LogLinks,
    /// `None` if the node has no data directory.
    pub log_archive: Option<Arc<LogArchive>>,
    /// Restarts the agent for an upgrade.
    pub restart: quorate_objects::restart::Handler,
    /// The images that this agent pulled and may therefore remove.
    pub pulled: PulledImages,
    /// Stores and loads pushed images; `None` if the node has no data directory.
    pub images: Option<PushedImages>,
    /// Mounts CSI volumes; `None` if the pods are simulated.
    pub csi: Option<Arc<Csi>>,
    /// Allocates devices; `None` if the pods are simulated.
    pub devices: Option<Arc<DevicePlugins>>,
    /// The node's Prometheus counters.
    pub metrics: Arc<AgentMetrics>,
}

impl Context {
    pub fn lookup(&self) -> SharedLookup {
        SharedLookup(self.objects.clone())
    }

    /// Frees the devices of a pod whose containers have stopped for good.
    pub fn release_devices(&self, uid: &str) {
        if let Some(plugins) = &self.devices {
            plugins.release(uid);
        }
    }

    /// Archives the log of the container `id`, which is about to be removed.
    pub async fn archive_log(&self, pod: &Pod, records: &[ContainerInfo], id: &str) {
        let record = records.iter().find(|record| record.id == id);
        if let (Some(archive), Some(record)) = (&self.log_archive, record) {
            Box::pin(archive.keep(&*self.runtime, pod, record)).await;
        }
    }
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// A fault of the runtime, not of the pod.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// A failure that is reported in the pod's status.
    #[error("{message}")]
    Failed { reason: &'static str, message: String },
}

impl StepError {
    pub fn failed(reason: &'static str, cause: impl Display) -> Self {
        Self::Failed { reason, message: cause.to_string() }
    }
}
