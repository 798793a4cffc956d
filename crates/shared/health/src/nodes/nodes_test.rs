use std::sync::Arc;

use quorate_objects::pod_network::{ENCRYPTED, HEALTHY};
use quorate_proto::v1;
use serde_json::json;

use super::*;
use crate::model::Seen;

/// Each further condition is its type, status, reason and message.
fn node_with(name: &str, ready: &str, more: &[[&str; 4]]) -> Arc<Node> {
    let mut all = vec![json!({"type": "Ready", "status": ready})];
    for [kind, status, reason, message] in more {
        all.push(json!({"type": kind, "status": status, "reason": reason, "message": message}));
    }
    let value = json!({"metadata": {"name": name}, "status": {"conditions": all}});
    Arc::new(serde_json::from_value(value).unwrap())
}

fn judged(nodes: Vec<Arc<Node>>) -> Vec<Finding> {
    findings(&Observations { nodes: Seen::Known(nodes), ..Observations::default() })
}

fn codes_of(conditions: &[[&str; 4]]) -> String {
    let found = judged(vec![node_with("n1", "True", conditions)]);
    found.into_iter().map(|one| one.code).collect::<Vec<_>>().join(" ")
}

#[test]
fn old_agent_is_named_with_its_remedy() {
    let ready = json!({"type": "Ready", "status": "False", "reason": node::AGENT_TOO_OLD});
    let value = json!({"metadata": {"name": "n1"}, "status": {"conditions": [ready]}});
    let found = format!("{:?}", judged(vec![Arc::new(serde_json::from_value(value).unwrap())]));
    assert!(found.contains("node n1") && found.contains("restart quorate-agent"), "{found}");
}

#[test]
fn each_condition_has_its_code() {
    let unchecked = [HEALTHY, "Unknown", "NotChecked", "not root"];
    let dns = ["ServicesServed", "False", "", "failed to start the DNS server: no memory"];
    let unclaimed = "Service a/b is not served; floating address 192.0.2.9 is not claimed: 401";
    for (condition, wanted) in [
        (["ServicesServed", "False", "", unclaimed], "FloatingAddressNotClaimed"),
        ([HEALTHY, "True", "", ""], ""),
        ([HEALTHY, "Unknown", "Checking", ""], ""),
        ([HEALTHY, "False", "DNSUnreachable", "fix it"], "NodeNetworkFailing"),
        (unchecked, "NodeLimited"),
        ([ENCRYPTED, "False", "WireGuardFailed", "install wg"], "NodeNetworkFailing"),
        ([ENCRYPTED, "False", "Prepared", ""], "NetworkEncryptionUnfinished"),
        (["NetworkUnavailable", "True", "", "no bridge"], "NodeNetworkFailing"),
        (["ServicesServed", "False", "", "Service a/b is not served"], "NodeServicesIncomplete"),
        (dns, "NodeNetworkFailing"),
        (["ResourceLimitsEnforced", "False", "", "no memory controller"], "NodeLimited"),
        (["DevicePlugin:a.com/gpu", "False", "", "1 of 2 are unhealthy"], "NodeDevicesFailing"),
        (["DevicePlugin:a.com/gpu", "Unknown", "", "it has not registered"], ""),
        (["BinaryReplaced", "True", "", "restart it"], "BinaryReplaced"),
        (["DiskPressure", "True", "", ""], "NodePressure"),
        (["DiskPressure", "False", "", ""], ""),
    ] {
        assert_eq!(codes_of(&[condition]), wanted, "{condition:?}");
    }
    assert_eq!(codes_of(&[unchecked, dns]), "NodeLimited NodeLimited");
}

#[test]
fn a_dead_node_is_one_finding_whatever_it_last_said() {
    let stale = [["DiskPressure", "True", "", ""], [HEALTHY, "False", "Isolated", ""]];
    let found = judged(vec![node_with("n1", "Unknown", &stale)]);
    assert_eq!(found.len(), 1);
    assert_eq!([&found[0].cause, &found[0].machine], ["node n1 is NotReady", "n1"]);
}

#[test]
fn an_isolated_node_hides_the_reports_of_its_peers() {
    let peer = node_with("n1", "True", &[[HEALTHY, "False", "NodesUnreachable", "n2 is silent"]]);
    assert_eq!(judged(vec![peer.clone()]).len(), 1);
    let isolated = node_with("n2", "True", &[[HEALTHY, "False", "Isolated", "open the port"]]);
    let causes: Vec<_> = judged(vec![peer, isolated]).into_iter().map(|one| one.cause).collect();
    assert_eq!(causes, ["node n2: the network check failed (Isolated): open the port"]);
}

#[test]
fn only_active_faults_are_reported() {
    let fault = v1::Fault { kind: "partition".into(), target: "n1".into(), ..Default::default() };
    let active = ActiveFault { fault: Some(fault), user: "ann".into(), ..Default::default() };
    assert_eq!(drill(&active).unwrap().cause, "a drill by ann is running partition on n1");
    assert_eq!(drill(&ActiveFault { failure: "it ended".into(), ..active }), None);
}
