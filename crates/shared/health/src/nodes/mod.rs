//! The rules for nodes and drills.

pub mod codes;
mod conditions;

use k8s_openapi::api::core::v1::Node;
use quorate_objects::node;
use quorate_proto::v1::ActiveFault;

pub use self::conditions::{check_result, is_local, of_conditions};
use self::conditions::{message, name, reason};
use crate::model::{Finding, Observations, Subject};

const PRESSURES: [(&str, &str); 3] =
    [("DiskPressure", "disk space"), ("MemoryPressure", "memory"), ("PIDPressure", "process IDs")];

/// The findings about the observed nodes and faults. The verdict reports unobserved nodes.
#[must_use]
pub fn findings(observed: &Observations) -> Vec<Finding> {
    let nodes = || observed.nodes.known().into_iter().flatten().map(|one| &**one);
    let state = |one: &Node| if node::is_ready(one) { pressure(one) } else { Some(not_ready(one)) };
    let mut found: Vec<Finding> = nodes().filter_map(state).collect();
    found.extend(of_conditions(nodes()));
    found.extend(observed.faults.known().into_iter().flatten().filter_map(drill));
    found
}

fn not_ready(object: &Node) -> Finding {
    let (name, ready) = (name(object), node::condition(object, node::READY));
    let is_cordoned = object.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
    let status = if is_cordoned { "NotReady,SchedulingDisabled" } else { "NotReady" };
    let cause = match ready.map_or("", message) {
        "" => format!("node {name} is {status}"),
        why => format!("node {name} is {status} ({why})"),
    };
    let remedy = match ready.map_or("", reason) {
        node::SHUTDOWN => {
            "wait for its reboot, or on its machine start Docker or run `quorate shutdown --cancel`"
                .to_owned()
        }
        node::AGENT_TOO_OLD => {
            "install the masters' release on its machine, and run `systemctl restart quorate-agent`"
                .to_owned()
        }
        _ => format!(
            "see `quorate describe node {name}`, and check that `quorate agent` is running on its \
             machine"
        ),
    };
    codes::NODE_NOT_READY.finding(Subject::of(object), cause).with_remedy(remedy).on_machine(name)
}

fn pressure(object: &Node) -> Option<Finding> {
    let scarce: Vec<String> = PRESSURES
        .iter()
        .filter(|(kind, _)| node::condition(object, kind).is_some_and(|it| it.status == "True"))
        .map(|(kind, resource)| format!("{resource} ({kind})"))
        .collect();
    (!scarce.is_empty()).then(|| {
        let cause = format!("node {} is short of {}", name(object), scarce.join(" and "));
        codes::NODE_PRESSURE.finding(Subject::of(object), cause)
    })
}

fn drill(active: &ActiveFault) -> Option<Finding> {
    let fault = active.fault.as_ref().filter(|_| active.failure.is_empty())?;
    let (namespace, target) = match fault.namespace.as_str() {
        "" => ("kube-system", fault.target.clone()),
        namespace => (namespace, format!("{namespace}/{}", fault.target)),
    };
    let cause = format!("a drill by {} is running {} on {target}", active.user, fault.kind);
    Some(codes::DRILL_RUNNING.finding(Subject::new("Fault", namespace, &fault.target), cause))
}

#[cfg(test)]
mod nodes_test;
