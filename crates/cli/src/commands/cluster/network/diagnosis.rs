//! Diagnosis of Ready nodes from their conditions, for `status`, `doctor`, `init` and `join`.
//! The dashboard applies the same rules in `dashboard/src/lib/node-notices.js`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use quorate_client::Object;
use quorate_objects::k8s_openapi::api::core::v1::{Node, NodeCondition};
use quorate_objects::{node, pod_network};

const SERVICES_SERVED: &str = "ServicesServed";
const LIMITS_ENFORCED: &str = "ResourceLimitsEnforced";
/// How many different messages of one severity are shown.
const MAX_LINES: usize = 10;
/// How many nodes a line names.
const MAX_NAMES: usize = 5;
const UNFINISHED: &str = "a change of traffic encryption is unfinished, and pod traffic is not \
                          encrypted: run `quorate network encrypt` or `quorate network decrypt`";

/// Whether a notice makes the cluster unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Problem,
    Warning,
}

/// Something that is wrong with one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub node: String,
    pub severity: Severity,
    pub text: String,
}

/// Decodes Nodes, and skips what cannot be decoded.
pub fn decode(objects: &[Object]) -> Vec<Node> {
    objects.iter().filter_map(|object| object.typed::<Node>().ok()).collect()
}

pub fn name(object: &Node) -> &str {
    object.metadata.name.as_deref().unwrap_or_default()
}

pub fn reason(condition: &NodeCondition) -> &str {
    condition.reason.as_deref().unwrap_or_default()
}

pub fn message(condition: &NodeCondition) -> &str {
    condition.message.as_deref().unwrap_or_default()
}

/// Whether the node has a loopback address, as those of `quorate up` do.
pub fn is_local(object: &Node) -> bool {
    let address = node::address(object, "InternalIP").and_then(|ip| ip.parse::<IpAddr>().ok());
    address.is_some_and(|ip| ip.is_loopback())
}

/// The result of the network check: `Passed`, the condition's reason, or empty if none is reported.
pub fn check_result(object: &Node) -> &str {
    match node::condition(object, pod_network::HEALTHY) {
        Some(check) if check.status == "True" => "Passed",
        Some(check) => reason(check),
        None => "",
    }
}

/// The notices of all Ready nodes. The conditions of the others are outdated.
pub fn notices(nodes: &[Node]) -> Vec<Notice> {
    let ready = || nodes.iter().filter(|object| node::is_ready(object));
    let any_isolated = ready().any(pod_network::reports_isolation);
    let mut found = Vec::new();
    for object in ready() {
        for condition in object.status.iter().flat_map(|s| s.conditions.iter().flatten()) {
            if let Some((severity, text)) = judge(object, condition, any_isolated) {
                found.push(Notice { node: name(object).to_owned(), severity, text });
            }
        }
    }
    found
}

fn judge(object: &Node, one: &NodeCondition, any_isolated: bool) -> Option<(Severity, String)> {
    use Severity::{Problem, Warning};
    let (severity, summary) = match (one.type_.as_str(), one.status.as_str(), reason(one)) {
        // The isolated node's own notice names the cause.
        (pod_network::HEALTHY, "False", pod_network::NODES_UNREACHABLE) if any_isolated => {
            return None;
        }
        (pod_network::HEALTHY, "False", why) => {
            let avoided = pod_network::is_avoided(object);
            let effect = if avoided { ", so new pods and Service traffic avoid it" } else { "" };
            (Problem, format!("the network check failed ({why}){effect}"))
        }
        (pod_network::HEALTHY, "Unknown", pod_network::NOT_CHECKED) => {
            (Warning, "the pod network is not checked".to_owned())
        }
        (pod_network::ENCRYPTED, "False", pod_network::FAILED) => {
            (Problem, "WireGuard failed".to_owned())
        }
        (pod_network::ENCRYPTED, "False", pod_network::PREPARING | pod_network::PREPARED) => {
            return Some((Warning, UNFINISHED.to_owned()));
        }
        (node::NETWORK_UNAVAILABLE, "True", _) => {
            (Problem, "the pod network is unavailable".to_owned())
        }
        (SERVICES_SERVED, "False", _) => {
            // An agent that cannot run the check usually lacks root, and so cannot do better.
            let limited = is_local(object) || check_result(object) == pod_network::NOT_CHECKED;
            let severity = if !limited && affects_node(message(one)) { Problem } else { Warning };
            (severity, "not all Services are served".to_owned())
        }
        (LIMITS_ENFORCED, "False", _) => (Warning, "resource limits are not enforced".to_owned()),
        _ => return None,
    };
    Some((severity, format!("{summary}: {}", message(one))))
}

/// Whether a `ServicesServed` message has a failure of the node itself, not only of single Services.
fn affects_node(text: &str) -> bool {
    text.split("; ").any(|part| part.starts_with("failed to "))
}

/// The notices of one severity as a bounded number of lines, one for each distinct text.
pub fn lines(notices: &[Notice], severity: Severity) -> Vec<String> {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for notice in notices.iter().filter(|notice| notice.severity == severity) {
        groups.entry(notice.text.as_str()).or_default().push(notice.node.as_str());
    }
    let shown = groups.iter().take(MAX_LINES);
    let mut lines: Vec<String> =
        shown.map(|(text, names)| format!("{}: {text}", subject(names))).collect();
    if groups.len() > MAX_LINES {
        lines.push(format!(
            "and {} more about nodes: see `quorate network status` and `quorate describe nodes`",
            groups.len() - MAX_LINES
        ));
    }
    lines
}

fn subject(names: &[&str]) -> String {
    match names.len() {
        1 => format!("node {}", names[0]),
        count if count <= MAX_NAMES => format!("nodes {}", names.join(", ")),
        count => format!("nodes {} and {} more", names[..MAX_NAMES].join(", "), count - MAX_NAMES),
    }
}

#[cfg(test)]
#[path = "diagnosis_test.rs"]
pub(super) mod tests;
