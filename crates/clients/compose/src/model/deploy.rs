//! The `deploy` section of a service.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{DeviceRequest, Located};

/// Replicas, resources, placement and updates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Deploy {
    pub mode: Mode,
    /// `deploy.replicas` or `scale`.
    pub replicas: Option<u32>,
    /// Labels of the service rather than of its containers.
    pub labels: BTreeMap<String, String>,
    /// `resources.limits`, `cpus` and `mem_limit`.
    pub limits: Resources,
    /// `resources.reservations` and `mem_reservation`.
    pub reservations: Resources,
    /// `resources.reservations.devices`.
    pub devices: Vec<DeviceRequest>,
    /// Which nodes run the service.
    pub placement: Placement,
    pub update_config: UpdateConfig,
    /// Set by `update_config.failure_action: rollback`.
    pub rollback: Option<Rollback>,
    /// Set by `update_config.failure_action: pause`.
    pub pauses: bool,
    pub restart_policy: Option<RestartPolicy>,
    /// What the service's name resolves to.
    pub endpoint_mode: EndpointMode,
}

/// The `deploy.endpoint_mode` key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndpointMode {
    /// `vip`: one address that outlives the replicas.
    #[default]
    VirtualIp,
    /// `dnsrr`: the replicas' addresses.
    DnsRoundRobin,
}

/// The `deploy.mode` key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Replicated,
    /// `global`: one container per node.
    Global,
    ReplicatedJob,
    GlobalJob,
}

/// Amounts of CPU and memory. Zero, which means "unlimited" to Docker, is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// Thousandths of a core.
    pub millicpus: Option<u64>,
    /// Bytes.
    pub memory: Option<u64>,
}

/// The `deploy.placement` section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Conditions that a node must meet.
    pub constraints: Vec<Located<Constraint>>,
    /// The attributes to spread over (`preferences`), such as `node.labels.zone`.
    pub spread: Vec<Located<String>>,
    pub max_replicas_per_node: Option<u32>,
}

/// `ATTRIBUTE == VALUE` or `ATTRIBUTE != VALUE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    /// As written, such as `node.hostname` or `node.labels.disk`.
    pub attribute: String,
    /// True for `==`, false for `!=`.
    pub equal: bool,
    pub value: String,
}

/// The `deploy.update_config` section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpdateConfig {
    /// How many replicas are replaced at a time; 0 means all.
    pub parallelism: Option<u32>,
    /// The pause between groups of replicas.
    pub delay: Option<Duration>,
    /// Whether the old or the new container goes first.
    pub order: Option<UpdateOrder>,
}

/// How a failed update is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rollback {
    /// `update_config.monitor`: how long a new replica must last.
    pub monitor: Option<Duration>,
}

/// The `deploy.update_config.order` key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateOrder {
    StopFirst,
    StartFirst,
}

/// The `deploy.restart_policy` section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestartPolicy {
    /// Which exits cause a restart.
    pub condition: RestartCondition,
    pub max_attempts: Option<u32>,
}

/// The `deploy.restart_policy.condition` key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestartCondition {
    None,
    OnFailure,
    #[default]
    Any,
}
