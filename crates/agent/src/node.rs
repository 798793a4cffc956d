//! Node object that the agent registers: labels, taints, capacity, system info and conditions.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    AttachedVolume, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeSpec, NodeStatus,
    NodeSystemInfo, Taint,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use quorate_csi as csi;
use quorate_devices::Supply;
use quorate_host::{boot_id, system_file};
use quorate_network::condition::Reported;
use quorate_network::floating;
use quorate_network::manager::NetworkStatus;
use quorate_objects::node_features::{self, Feature};
use quorate_objects::restart::AGENT_UNIT;
use quorate_objects::{fault, names, node, pod_network, quantity, runtime_handler};
use quorate_resources::{Amounts, Budget, Cgroups, NodeResources, storage};
use quorate_runtime::{ComposeVolumes, RuntimeInfo};

use crate::error::AgentError;
use crate::{AgentOptions, allocatable};

/// Default pod capacity, as in Kubernetes.
const DEFAULT_MAX_PODS: i64 = 110;
/// Name prefix of Docker Compose volumes in `status.volumesAttached` and `status.volumesInUse`.
const COMPOSE_VOLUME_PREFIX: &str = "compose.docker.com/";

#[must_use]
pub fn object(options: &AgentOptions, runtime: &RuntimeInfo, resources: NodeResources) -> Node {
    let mut labels: BTreeMap<String, String> = [
        ("kubernetes.io/hostname", options.node_name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", architecture()),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into();
    // A RuntimeClass can name only handlers that are DNS labels.
    let handlers = runtime.handlers.iter().filter(|name| names::dns1123_label(name).is_ok());
    labels.extend(handlers.map(|name| runtime_handler::label(name)));
    labels.extend(options.labels.clone());
    let has_disk = resources.capacity.ephemeral_bytes > 0;
    let address = |kind: &str, value: String| NodeAddress { type_: kind.into(), address: value };
    let mut object = Node {
        metadata: ObjectMeta {
            name: Some(options.node_name.clone()),
            labels: Some(labels),
            ..Default::default()
        },
        spec: Some(NodeSpec {
            taints: (!options.taints.is_empty()).then(|| options.taints.clone()),
            ..Default::default()
        }),
        status: Some(NodeStatus {
            addresses: Some(vec![
                address("InternalIP", options.node_address.to_string()),
                address("Hostname", options.node_name.clone()),
            ]),
            daemon_endpoints: Some(NodeDaemonEndpoints::default()),
            node_info: Some(info(runtime_version(runtime))),
            ..resource_status(options, resources)
        }),
    };
    node_features::declare(&mut object, &features(options.node_address, has_disk));
    object
}

/// The features of an agent with this node address. A hollow node has no disk.
fn features(address: IpAddr, has_disk: bool) -> Vec<Feature> {
    let has = |one: &Feature| match one {
        Feature::AddressCommands => floating::is_supported(address) && floating::has_command(),
        Feature::FloatingAddresses => floating::is_supported(address),
        Feature::Reboots => has_disk && quorate_host::runs_in_unit(AGENT_UNIT),
        Feature::BackupChecks
        | Feature::Faults
        | Feature::Fencing
        | Feature::PushedImages
        | Feature::Restarts
        | Feature::VolumeBackups => has_disk,
    };
    Feature::ALL.into_iter().filter(has).collect()
}

/// This machine's CPU architecture, as images name it.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// A status that has only the node's own capacity and allocatable.
#[must_use]
pub fn resource_status(options: &AgentOptions, resources: NodeResources) -> NodeStatus {
    let has_disk = resources.capacity.ephemeral_bytes > 0;
    NodeStatus {
        allocatable: Some(resource_list(options, resources.allocatable, has_disk)),
        capacity: Some(resource_list(options, resources.capacity, has_disk)),
        ..Default::default()
    }
}

fn resource_list(
    options: &AgentOptions,
    amounts: Amounts,
    has_disk: bool,
) -> BTreeMap<String, Quantity> {
    let mut list = BTreeMap::from([
        ("cpu".to_owned(), quantity::from_millis(amounts.cpu_millis)),
        ("memory".to_owned(), quantity::from_bytes(amounts.memory_bytes)),
        ("pods".to_owned(), Quantity(options.pods.unwrap_or(DEFAULT_MAX_PODS).to_string())),
    ]);
    if has_disk {
        list.insert("ephemeral-storage".to_owned(), quantity::from_bytes(amounts.ephemeral_bytes));
    }
    list
}

/// Measures the machine and computes capacity, allocatable and cgroup limits. Ephemeral storage is
/// the file system of `data_dir`.
///
/// # Errors
/// If that file system cannot be read, or the reservations leave nothing for pods.
pub fn budget(
    options: &AgentOptions,
    cgroups: &Cgroups,
    data_dir: Option<&Path>,
) -> Result<Budget, AgentError> {
    let disk = data_dir.map(|path| {
        storage::filesystem(path).map_err(|error| AgentError::DataDir {
            path: path.to_owned(),
            message: format!("failed to read the size of its file system: {error}"),
        })
    });
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let usage = cgroups.usage();
    let machine = Amounts {
        cpu_millis: i64::try_from(cores).unwrap_or(1) * 1000,
        memory_bytes: signed(usage.memory_capacity),
        ephemeral_bytes: disk.transpose()?.map_or(0, |disk| signed(disk.capacity)),
    };
    allocatable::budget(options, machine, signed(usage.max_pids)).map_err(AgentError::options)
}

#[must_use]
pub fn runtime_version(runtime: &RuntimeInfo) -> String {
    format!("{}://{}", runtime.name, runtime.version)
}

fn info(container_runtime_version: String) -> NodeSystemInfo {
    let version = format!("quorate-{}", env!("CARGO_PKG_VERSION"));
    let release = system_file("/etc/os-release");
    let os_image = release
        .lines()
        .find_map(|l| l.strip_prefix("PRETTY_NAME="))
        .map_or_else(|| "Linux".to_owned(), |name| name.trim_matches('"').to_owned());
    NodeSystemInfo {
        architecture: architecture().to_owned(),
        boot_id: boot_id(),
        container_runtime_version,
        kernel_version: system_file("/proc/sys/kernel/osrelease"),
        kubelet_version: version,
        machine_id: system_file("/etc/machine-id"),
        operating_system: "linux".to_owned(),
        os_image,
        ..Default::default()
    }
}

/// Local problems that the node reports in its conditions. The masters track reachability.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct NodeProblems {
    /// The error, if the container engine does not respond.
    pub runtime: Option<String>,
    /// Whether pods are being stopped for a node shutdown.
    pub shutdown: bool,
    /// The reason why the pod network is not ready, if any.
    pub network: Option<String>,
    /// Problems that make Service IPs, DNS or pods on other nodes unreachable.
    pub services: Vec<String>,
    /// The reason why NetworkPolicies cannot be enforced, if any.
    pub policy: Option<String>,
    /// The result of the network check; `None` on a hollow node.
    pub check: Option<Reported>,
    /// The state of overlay encryption; `None` if it is disabled.
    pub encryption: Option<Reported>,
    /// The node's WireGuard public key, while one is needed.
    pub public_key: Option<String>,
    /// Set if limits cannot be enforced because a cgroup controller is missing.
    pub unenforced_limits: Option<String>,
    /// Whether the agent runs a binary that has been replaced on disk.
    pub binary_replaced: bool,
    pub restic_missing: bool,
    /// A change makes the agent report its features again.
    pub has_address_command: bool,
    /// Describes the drill's fault that drains the node, while there is one.
    pub drain: Option<String>,
    /// The runtime's version, set only if it has changed since the agent started.
    pub runtime_version: Option<String>,
    /// Set while available memory is below its eviction threshold.
    pub memory_pressure: Option<String>,
    /// Set while free disk space or inodes are below their eviction threshold.
    pub disk_pressure: Option<String>,
    /// Set while free PIDs are below their eviction threshold.
    pub pid_pressure: Option<String>,
    /// The node's Docker Compose volumes, reported so that `compose up` does not miss existing
    /// data.
    pub compose_volumes: ComposeVolumes,
    /// The node's CSI drivers and volumes; `None` on a hollow node.
    pub csi: Option<csi::Report>,
    /// The resources of device plugins.
    pub devices: quorate_devices::Report,
}

impl NodeProblems {
    pub fn set_network_status(&mut self, status: NetworkStatus) {
        let NetworkStatus { services, policy, check, encryption, public_key } = status;
        (self.services, self.policy, self.check) = (services, policy, check);
        (self.encryption, self.public_key) = (encryption, public_key);
    }
}

/// The part of the node's status that changes while the agent runs.
#[must_use]
pub fn status(
    conditions: Vec<NodeCondition>,
    problems: &NodeProblems,
    address: IpAddr,
    has_disk: bool,
) -> NodeStatus {
    let volumes = &problems.compose_volumes;
    let name = |volume: &str| format!("{COMPOSE_VOLUME_PREFIX}{volume}");
    let attached =
        volumes.keys().map(|volume| AttachedVolume { name: name(volume), ..Default::default() });
    let used = volumes.iter().filter(|(_, used)| **used).map(|(volume, _)| name(volume));
    let used = used.chain(problems.csi.iter().flat_map(|csi| csi.in_use.iter().cloned()));
    let mut status = NodeStatus {
        conditions: Some(conditions),
        node_info: problems.runtime_version.clone().map(info),
        volumes_attached: Some(attached.collect::<Vec<_>>()).filter(|all| !all.is_empty()),
        volumes_in_use: Some(used.collect::<Vec<_>>()).filter(|all| !all.is_empty()),
        ..Default::default()
    };
    node_features::declare_in_status(&mut status, &features(address, has_disk));
    status
}

/// Builds the node's conditions. A condition whose status is unchanged keeps its
/// `lastTransitionTime`.
#[must_use]
pub fn conditions(
    problems: &NodeProblems,
    previous: &[NodeCondition],
    now: Timestamp,
) -> Vec<NodeCondition> {
    let services = (!problems.services.is_empty()).then(|| problems.services.join("; "));
    let (runtime_reason, runtime) = if problems.shutdown {
        (node::SHUTDOWN, Some("the node is shutting down".to_owned()))
    } else {
        ("DockerUnreachable", problems.runtime.clone())
    };
    // A positive condition is True without trouble, and a negative one with it.
    let positive = |good, bad, trouble: &Option<String>| match trouble {
        None => Reported::passed(good),
        Some(message) => Reported::failed(bad, message.clone()),
    };
    let negative = |good, bad, trouble: &Option<String>| {
        let status = if trouble.is_some() { "True" } else { "False" };
        Reported { status, ..positive(good, bad, trouble) }
    };
    let NodeProblems {
        network, policy, memory_pressure: memory, disk_pressure, pid_pressure, ..
    } = problems;
    let memory = negative("KubeletHasSufficientMemory", "KubeletHasInsufficientMemory", memory);
    let disk = negative("KubeletHasNoDiskPressure", "KubeletHasDiskPressure", disk_pressure);
    let pids = negative("KubeletHasSufficientPID", "KubeletHasInsufficientPID", pid_pressure);
    let rows = [
        (node::RUNTIME_READY, positive("DockerReachable", runtime_reason, &runtime)),
        (node::NETWORK_UNAVAILABLE, negative("PodNetworkReady", "NoPodNetwork", network)),
        ("ServicesServed", positive("AllAddressesServed", "AddressNotServed", &services)),
        ("NetworkPolicyEnforced", positive("RulesApplied", "CannotEnforce", policy)),
        ("MemoryPressure", memory),
        ("DiskPressure", disk),
        ("PIDPressure", pids),
    ];
    let missing_controller = |message| Reported::failed("CgroupControllerMissing", message);
    let drain = |title| Reported { message: Some(title), ..Reported::passed("FaultInjected") };
    let replaced = Reported {
        message: Some("the agent runs a binary that has been replaced".to_owned()),
        ..Reported::passed("RestartPending")
    };
    let no_restic = problems.restic_missing.then(|| Reported::passed("NotInstalled"));
    let optional = [
        (node::RESTIC_MISSING, no_restic),
        (node::BINARY_REPLACED, problems.binary_replaced.then_some(replaced)),
        (fault::DRAIN_CONDITION, problems.drain.clone().map(drain)),
        (pod_network::HEALTHY, problems.check.clone()),
        (pod_network::ENCRYPTED, problems.encryption.clone()),
        ("ResourceLimitsEnforced", problems.unenforced_limits.clone().map(missing_controller)),
    ];
    let present = optional.into_iter().filter_map(|(kind, reported)| Some((kind, reported?)));
    let all = rows.into_iter().chain(present);
    let devices = problems.devices.iter().map(|(name, supply)| {
        let Supply { status, reason, message, .. } = supply.clone();
        let kind = format!("{}{name}", node::DEVICE_PLUGIN_PREFIX);
        condition(&kind, Reported { status, reason, message }, previous, now)
    });
    all.map(|(kind, reported)| condition(kind, reported, previous, now)).chain(devices).collect()
}

fn condition(
    kind: &str,
    Reported { status, reason, message }: Reported,
    previous: &[NodeCondition],
    now: Timestamp,
) -> NodeCondition {
    let same = previous.iter().find(|c| c.type_ == kind && c.status == status);
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    NodeCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message,
        last_transition_time: same.and_then(|c| c.last_transition_time.clone()).or(Some(Time(now))),
        ..Default::default()
    }
}

/// Parses a taint of the form "key=value:Effect" or "key:Effect".
///
/// # Errors
/// If the format or the effect is invalid.
pub fn parse_taint(text: &str) -> Result<Taint, AgentError> {
    let wrong = || {
        AgentError::Options(format!(
            "invalid taint \"{text}\": expected key=value:Effect, where Effect is NoSchedule, \
             PreferNoSchedule or NoExecute"
        ))
    };
    let (rest, effect) = text.rsplit_once(':').ok_or_else(wrong)?;
    if !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect) || rest.is_empty() {
        return Err(wrong());
    }
    let (key, value) = rest.split_once('=').map_or((rest, None), |(k, v)| (k, Some(v)));
    Ok(Taint {
        key: key.to_owned(),
        value: value.map(str::to_owned),
        effect: effect.to_owned(),
        ..Default::default()
    })
}

#[cfg(test)]
#[path = "node_test.rs"]
mod tests;
