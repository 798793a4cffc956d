//! The data, ports and host names that objects use.

use std::path::Path;

use quorate_objects::compose::{is_data_path, overlaps};
use serde_json::Value;

use crate::object::{int, is_terminating, is_workload, list, owner, service_name, text};

const VOLUMES: &str = "/spec/template/spec/volumes";
const CONTAINERS: &str = "/spec/template/spec/containers";

/// The PVCs that a workload's pods list, mounted or not.
pub fn claims(workload: &Value) -> impl Iterator<Item = &str> {
    list(workload, VOLUMES)
        .iter()
        .filter_map(|one| one["persistentVolumeClaim"]["claimName"].as_str())
}

/// The writable mounts of a workload, each with its volume.
fn writable(workload: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    let mounts = list(workload, CONTAINERS).iter().flat_map(|one| list(one, "/volumeMounts"));
    mounts.filter(|mount| mount["readOnly"] != true).filter_map(move |mount| {
        Some((mount, list(workload, VOLUMES).iter().find(|one| one["name"] == mount["name"])?))
    })
}

/// The data paths on the node that a workload writes to, each after its path in the container.
#[must_use]
pub fn written_directories(workload: &Value) -> Vec<(&str, &Path)> {
    let found = writable(workload).filter_map(|(mount, volume)| {
        Some((text(mount, "/mountPath"), Path::new(volume["hostPath"]["path"].as_str()?)))
    });
    found.filter(|(_, path)| is_data_path(path)).collect()
}

/// The refusal, if `new` would give the deployed service `old` another directory in place of its data.
#[must_use]
pub fn switched_directory(old: &Value, new: &Value) -> Option<String> {
    if !is_workload(old) || is_terminating(old) || owner(old) != owner(new) {
        return None;
    }
    let (service, wanted) = (service_name(new), written_directories(new));
    written_directories(old).into_iter().find_map(|(target, from)| {
        let (_, to) = wanted.iter().find(|one| one.0 == target && one.1 != from)?;
        let (from, to) = (from.display(), to.display());
        Some(format!(
            "{service} has its data in {from}, and would start on {to} instead; to keep the data, \
             write {from} in the Compose file. To switch, run `quorate compose down {service}`, \
             copy what it needs, and run this command again"
        ))
    })
}

/// Whether its containers can write to something that outlives them.
pub fn writes_data(workload: &Value) -> bool {
    writable(workload).any(|(_, volume)| volume["persistentVolumeClaim"].is_object())
        || !written_directories(workload).is_empty()
}

pub fn share_data(a: &Value, b: &Value) -> bool {
    let (ours, theirs) = (written_directories(a), written_directories(b));
    claims(a).any(|claim| claims(b).any(|other| other == claim))
        || ours.iter().any(|(_, path)| theirs.iter().any(|(_, other)| overlaps(path, other)))
}

/// The ports that a Service or workload takes on nodes, each with whether it is UDP.
fn ports(object: &Value) -> Vec<(i64, bool)> {
    let port = |entry: &Value, field: &str| (int(entry, field), entry["protocol"] == "UDP");
    let of_pods = list(object, CONTAINERS).iter().flat_map(|one| list(one, "/ports"));
    let mut ports: Vec<_> = of_pods.map(|one| port(one, "/hostPort")).collect();
    if object["spec"]["type"] == "LoadBalancer" {
        ports.extend(list(object, "/spec/ports").iter().map(|one| port(one, "/port")));
    }
    ports.retain(|(number, _)| *number > 0);
    ports
}

/// A port that both take on nodes.
#[must_use]
pub fn common_port(a: &Value, b: &Value) -> Option<i64> {
    ports(a).into_iter().find(|port| ports(b).contains(port)).map(|(number, _)| number)
}

/// Whether two objects must not exist at the same time.
pub fn exclude_each_other(a: &Value, b: &Value) -> bool {
    // Such pods may listen on any port.
    let on_host = |one: &Value| one["spec"]["template"]["spec"]["hostNetwork"] == true;
    share_data(a, b) || on_host(a) && on_host(b) || common_port(a, b).is_some()
}

/// Whether they are Ingresses with a host name in common.
pub fn share_host(a: &Value, b: &Value) -> bool {
    let has = |host: &str| list(b, "/spec/rules").iter().any(|rule| rule["host"] == host);
    list(a, "/spec/rules").iter().any(|rule| has(text(rule, "/host")))
}
