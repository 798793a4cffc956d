//! Node accessors: conditions, addresses, readiness and the unreachable taint.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{Node, NodeCondition};

/// The condition that says whether a node takes part; the leader writes it.
pub const READY: &str = "Ready";
/// The condition by which an agent says that its container engine answers.
pub const RUNTIME_READY: &str = "RuntimeReady";
/// The condition of an agent whose binary has been replaced on disk. Others do not have it.
pub const BINARY_REPLACED: &str = "BinaryReplaced";
/// The condition of an agent that finds no restic. Others do not have it.
pub const RESTIC_MISSING: &str = "ResticMissing";
/// With a resource's name, the condition of its device plugin. It also tells a restarted agent that
/// pods must wait for that plugin.
pub const DEVICE_PLUGIN_PREFIX: &str = "DevicePlugin:";
/// The reason of a false [`RUNTIME_READY`] while the agent stops the node's pods for a shutdown.
pub const SHUTDOWN: &str = "NodeShutdown";
/// The reason of a false [`READY`] while the agent runs, but its container runtime does not respond.
pub const RUNTIME_NOT_READY: &str = "RuntimeNotReady";
/// The reason of a false [`READY`] while the masters refuse the node's agent; see [`is_too_old`].
pub const AGENT_TOO_OLD: &str = "AgentTooOld";
/// The reason of an unknown [`READY`] while the node counts as down, but its pods are not evicted.
pub const EVICTION_DEFERRED: &str = "EvictionDeferred";
/// The condition by which an agent says that it has no network for pods.
pub const NETWORK_UNAVAILABLE: &str = "NetworkUnavailable";
/// Part of a condition's message if the agent cannot use nftables. `compose up` looks for it.
pub const NFTABLES_FAILED: &str = "failed to program nftables";

/// The taint of a node that does not answer.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// The taint with which an administrator confirms that a node is powered off.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The taint of a node whose pods have no network, or cannot be reached.
pub const NO_NETWORK: &str = "node.kubernetes.io/network-unavailable";

/// The label that names the zone of a node.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// A condition by its type.
#[must_use]
pub fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// The extended resources that belong to device plugins.
pub fn device_resources(node: &Node) -> impl Iterator<Item = &str> {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.filter_map(|condition| condition.type_.strip_prefix(DEVICE_PLUGIN_PREFIX))
}

/// An address by its type, such as `InternalIP`.
#[must_use]
pub fn address<'a>(node: &'a Node, kind: &str) -> Option<&'a str> {
    let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.find(|address| address.type_ == kind).map(|address| address.address.as_str())
}

/// Is the condition Ready true?
#[must_use]
pub fn is_ready(node: &Node) -> bool {
    condition(node, READY).is_some_and(|condition| condition.status == "True")
}

/// Does it not answer? Then nobody knows how its pods are, whatever they said last.
#[must_use]
pub fn is_lost(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.any(|taint| taint.key == UNREACHABLE && taint.effect == "NoExecute")
}

/// Whether the node is [lost](is_lost), or would be if evictions were not deferred. Its pods get no
/// traffic and do not count as available.
#[must_use]
pub fn is_down(node: &Node) -> bool {
    let reason = condition(node, READY).and_then(|ready| ready.reason.as_deref());
    is_lost(node) || reason == Some(EVICTION_DEFERRED)
}

/// Whether an administrator has confirmed that nothing runs on the node. As in Kubernetes, the taint
/// counts with any effect, but not while the node is Ready.
#[must_use]
pub fn is_out_of_service(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    !is_ready(node) && taints.any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Whether the agent last reported that the machine, or its container runtime, is shutting down.
#[must_use]
pub fn is_shutting_down(node: &Node) -> bool {
    condition(node, RUNTIME_READY).is_some_and(|ready| ready.reason.as_deref() == Some(SHUTDOWN))
}

/// Whether the node's agent runs a release that masters no longer serve. It keeps the pods that it
/// has, and gets no assignments.
#[must_use]
pub fn is_too_old(node: &Node) -> bool {
    const UNSUPPORTED: [&str; 3] = ["quorate-0.1.", "quorate-0.2.", "quorate-0.3."];
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| UNSUPPORTED.iter().any(|old| info.kubelet_version.starts_with(old)))
}

/// Whether one of the node's addresses or names is the host of a master's URL.
#[must_use]
pub fn is_on_master(node: &Node, urls: &[String]) -> bool {
    let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.any(|own| {
        let mut hosts =
            urls.iter().filter_map(|url| Some(url.split_once("://")?.1.trim_end_matches('/')));
        hosts.any(|host| match host.parse::<SocketAddr>() {
            Ok(master) => own.address.parse::<IpAddr>() == Ok(master.ip()),
            Err(_) => host.rsplit_once(':').map_or(host, |(name, _)| name) == own.address,
        })
    })
}

/// The node's zone, if it has one.
#[must_use]
pub fn zone(node: &Node) -> Option<&str> {
    node.metadata.labels.as_ref()?.get(ZONE).map(String::as_str).filter(|zone| !zone.is_empty())
}
