//! What `compose up` needs to know about nodes.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};

use quorate_cli::error::{CliError, Result};
use quorate_cli::json::{list, text};
use quorate_client::Object;
use quorate_compose::translate::{CONTROL_PLANE_LABEL, Workload, WorkloadKind};
use quorate_objects::compose::SERVICE_LABEL;
use quorate_objects::node::NFTABLES_FAILED;
use serde_json::Value;

use crate::deployed::label;

const HOLLOW_LABEL: &str = "quorate.dev/hollow";
const MAX_NODES_NAMED: usize = 5;

fn addresses(node: &Object) -> impl Iterator<Item = IpAddr> {
    let entries = list(&node.value, "/status/addresses").iter();
    entries.filter_map(|entry| text(entry, "/address").parse().ok())
}

/// Whether the node runs on this machine. Only then can its address be bound, unless that is a
/// loopback address or the kernel allows any; the machine ID settles those cases.
pub fn is_local(node: &Object) -> bool {
    let own = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let (own, theirs) = (own.trim(), text(&node.value, "/status/nodeInfo/machineID"));
    (own.is_empty() || theirs.is_empty() || own == theirs)
        && addresses(node).any(|address| UdpSocket::bind((address, 0)).is_ok())
}

/// Whether the node belongs to a cluster that `quorate up` runs on one machine.
pub fn is_loopback(node: &Object) -> bool {
    addresses(node).any(|address| address.is_loopback())
}

/// A list of names for a message.
pub fn enumerate<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut names: Vec<&str> = names.into_iter().collect();
    if names.len() > MAX_NODES_NAMED {
        names.truncate(MAX_NODES_NAMED);
        names.push("...");
    }
    names.join(", ")
}

pub fn requirements(workload: &Workload) -> &[Value] {
    let required = "/spec/template/spec/affinity/nodeAffinity/\
                    requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0/matchExpressions";
    list(&workload.object, required)
}

fn meets(node: &Object, requirement: &Value) -> bool {
    let value = label(&node.value, text(requirement, "/key"));
    let listed = value.is_some_and(|value| list(requirement, "/values").iter().any(|v| v == value));
    match text(requirement, "/operator") {
        "In" => listed,
        "NotIn" => !listed,
        "Exists" => value.is_some(),
        _ => value.is_none(),
    }
}

/// Whether a service's placement and platform allow the node.
pub fn admits(workload: &Workload, node: &Object) -> bool {
    let selector = workload.object["spec"]["template"]["spec"]["nodeSelector"].as_object();
    let selected = |(key, value): (&String, &Value)| label(&node.value, key) == value.as_str();
    selector.into_iter().flatten().all(selected)
        && requirements(workload).iter().all(|requirement| meets(node, requirement))
}

/// Checks that some node has the role that each service asks for.
pub fn check_roles(workloads: &[&Workload], nodes: &[Object]) -> Result<()> {
    for workload in workloads.iter().filter(|one| one.kind != WorkloadKind::DaemonSet) {
        for role in requirements(workload).iter().filter(|one| one["key"] == CONTROL_PLANE_LABEL) {
            if nodes.is_empty() || nodes.iter().any(|node| meets(node, role)) {
                continue;
            }
            let problem = if role["operator"] == "Exists" {
                format!(
                    "a manager, but no node has the label {CONTROL_PLANE_LABEL}, which masters \
                     give to the nodes on their machines; label a node"
                )
            } else {
                "a worker, but every node is on a master's machine; join a node".to_owned()
            };
            return Err(CliError::local(format!(
                "service {} needs {problem}, or remove its node.role constraint",
                workload.service
            )));
        }
    }
    Ok(())
}

/// The nodes that cannot serve a virtual IP, because they have no nftables.
pub fn without_virtual_ips(nodes: &[Object]) -> Vec<&str> {
    let lacks = |node: &&Object| {
        let mut conditions = list(&node.value, "/status/conditions").iter();
        label(&node.value, HOLLOW_LABEL).is_none()
            && conditions.any(|one| text(one, "/message").contains(NFTABLES_FAILED))
    };
    nodes.iter().filter(lacks).map(|node| node.name.as_str()).collect()
}

/// The services among `workloads` that have no virtual IP yet. One that has keeps it, because its
/// clients hold the address.
pub fn lacking_virtual_ip(workloads: &[Workload], existing: &[Object]) -> BTreeSet<String> {
    let has = |name: &str| {
        existing.iter().any(|one| {
            (one.kind == "Service" && one.name == name)
                && label(&one.value, SERVICE_LABEL) == Some(name)
                && text(&one.value, "/spec/clusterIP") != "None"
        })
    };
    workloads.iter().filter(|one| !has(&one.name)).map(|one| one.name.clone()).collect()
}
