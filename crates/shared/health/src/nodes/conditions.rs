//! What the conditions of Ready nodes say about their network, resource limits, devices and binaries.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use quorate_objects::{node, pod_network};

use super::codes::{
    FLOATING_ADDRESS_NOT_CLAIMED, NETWORK_ENCRYPTION_UNFINISHED, NODE_DEVICES_FAILING,
    NODE_LIMITED, NODE_NETWORK_FAILING, NODE_SERVICES_INCOMPLETE,
};
use crate::control_plane::codes::BINARY_REPLACED;
use crate::model::{Code, Finding, Subject};

const SERVICES_SERVED: &str = "ServicesServed";
const LIMITS_ENFORCED: &str = "ResourceLimitsEnforced";
const UNFINISHED: &str =
    "a change of traffic encryption is unfinished, and pod traffic is not encrypted";

pub(super) fn name(object: &Node) -> &str {
    object.metadata.name.as_deref().unwrap_or_default()
}

pub(super) fn reason(condition: &NodeCondition) -> &str {
    condition.reason.as_deref().unwrap_or_default()
}

pub(super) fn message(condition: &NodeCondition) -> &str {
    condition.message.as_deref().unwrap_or_default()
}

/// Whether the node has a loopback address, as those of `quorate up` do.
#[must_use]
pub fn is_local(object: &Node) -> bool {
    let address = node::address(object, "InternalIP").and_then(|ip| ip.parse::<IpAddr>().ok());
    address.is_some_and(|ip| ip.is_loopback())
}

/// The result of the network check: `Passed`, the condition's reason, or empty if none is reported.
#[must_use]
pub fn check_result(object: &Node) -> &str {
    match node::condition(object, pod_network::HEALTHY) {
        Some(check) if check.status == "True" => "Passed",
        Some(check) => reason(check),
        None => "",
    }
}

/// One finding for each bad condition of a Ready node. The conditions of the others are outdated.
pub fn of_conditions<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<Finding> {
    let ready: Vec<&Node> = nodes.into_iter().filter(|object| node::is_ready(object)).collect();
    let any_isolated = ready.iter().copied().any(pod_network::reports_isolation);
    let mut found = Vec::new();
    for object in ready {
        for condition in object.status.iter().flat_map(|s| s.conditions.iter().flatten()) {
            if let Some((code, text)) = judge(object, condition, any_isolated) {
                let cause = format!("node {}: {text}", name(object));
                found.push(code.finding(Subject::of(object), cause));
            }
        }
    }
    found
}

fn judge(
    object: &Node,
    one: &NodeCondition,
    any_isolated: bool,
) -> Option<(&'static Code, String)> {
    let (code, summary) = match (one.type_.as_str(), one.status.as_str(), reason(one)) {
        // The isolated node's own notice names the cause.
        (pod_network::HEALTHY, "False", pod_network::NODES_UNREACHABLE) if any_isolated => {
            return None;
        }
        (pod_network::HEALTHY, "False", why) => {
            let avoided = pod_network::is_avoided(object);
            let effect = if avoided { ", so new pods and Service traffic avoid it" } else { "" };
            (&NODE_NETWORK_FAILING, format!("the network check failed ({why}){effect}"))
        }
        (pod_network::HEALTHY, "Unknown", pod_network::NOT_CHECKED) => {
            (&NODE_LIMITED, "the pod network is not checked".to_owned())
        }
        (pod_network::ENCRYPTED, "False", pod_network::FAILED) => {
            (&NODE_NETWORK_FAILING, "WireGuard failed".to_owned())
        }
        (pod_network::ENCRYPTED, "False", pod_network::PREPARING | pod_network::PREPARED) => {
            return Some((&NETWORK_ENCRYPTION_UNFINISHED, UNFINISHED.to_owned()));
        }
        (node::NETWORK_UNAVAILABLE, "True", _) => {
            (&NODE_NETWORK_FAILING, "the pod network is unavailable".to_owned())
        }
        (SERVICES_SERVED, "False", _) => {
            // An agent that cannot run the check usually lacks root, and so cannot do better.
            let limited = is_local(object) || check_result(object) == pod_network::NOT_CHECKED;
            let code = match (affects_node(message(one)), limited) {
                (true, false) => &NODE_NETWORK_FAILING,
                (true, true) => &NODE_LIMITED,
                (false, _) if fails_to_claim(message(one)) => &FLOATING_ADDRESS_NOT_CLAIMED,
                (false, _) => &NODE_SERVICES_INCOMPLETE,
            };
            (code, "not all Services are served".to_owned())
        }
        (LIMITS_ENFORCED, "False", _) => {
            (&NODE_LIMITED, "resource limits are not enforced".to_owned())
        }
        (node::BINARY_REPLACED, "True", _) => {
            return Some((&BINARY_REPLACED, message(one).to_owned()));
        }
        (kind, "False", _) => {
            (&NODE_DEVICES_FAILING, kind.strip_prefix(node::DEVICE_PLUGIN_PREFIX)?.to_owned())
        }
        _ => return None,
    };
    Some((code, format!("{summary}: {}", message(one))))
}

/// Whether a `ServicesServed` message has a failure of an address command.
fn fails_to_claim(text: &str) -> bool {
    let mut addresses = text.split("; ").filter_map(|part| part.strip_prefix("floating address "));
    addresses.any(|part| part.contains(" is not claimed: "))
}

/// Whether a `ServicesServed` message has a failure of the node itself, not only of single Services.
fn affects_node(text: &str) -> bool {
    text.split("; ").any(|part| part.starts_with("failed to "))
}
