use k8s_openapi::api::core::v1::{NodeAddress, NodeSystemInfo};
use serde_json::{Value, json};

use super::*;

fn ready_node(name: &str, conditions: &[[&str; 4]]) -> Node {
    let all = conditions.iter().chain(&[["Ready", "True", "", ""]]);
    let all: Value = all
        .map(|c| json!({"type": c[0], "status": c[1], "reason": c[2], "message": c[3]}))
        .collect();
    serde_json::from_value(json!({"metadata": {"name": name}, "status": {"conditions": all}}))
        .unwrap()
}

fn reporting(name: &str, status: &str, why: &str) -> Node {
    ready_node(name, &[[ENCRYPTED, status, why, "details"]])
}

#[test]
fn each_goal_waits_for_its_own_state() {
    let goals = [Goal::Prepared, Goal::Encrypted, Goal::Unencrypted];
    for (object, reached) in [
        (ready_node("n1", &[]), [false, false, true]),
        (Node::default(), [false, false, true]),
        (reporting("n1", "False", "Preparing"), [false, false, true]),
        (reporting("n1", "False", PREPARED), [true, false, true]),
        (reporting("n1", "True", ""), [true, true, false]),
    ] {
        assert_eq!(goals.map(|goal| obstacle(&object, goal).is_none()), reached, "{object:?}");
    }
}

#[test]
fn a_failed_node_is_named_instead_of_those_that_wait_for_it() {
    let nodes = [reporting("n1", "False", "Preparing"), reporting("n2", "False", FAILED)];
    assert_eq!(
        pending(&nodes.map(Arc::new), Goal::Prepared),
        ["node n2: WireGuardFailed: details"]
    );
}

#[test]
fn loopback_nodes_are_refused_unless_they_are_hollow() {
    let mut local = ready_node("n2", &[]);
    let address = NodeAddress { type_: "InternalIP".into(), address: "127.0.0.2".into() };
    local.status.as_mut().unwrap().addresses = Some(vec![address]);
    let mut nodes = [reporting("n1", "True", ""), local];
    assert!(check_tunnels(&nodes.clone().map(Arc::new)).is_err());
    let container_runtime_version = "hollow://1".to_owned();
    let info = NodeSystemInfo { container_runtime_version, ..NodeSystemInfo::default() };
    nodes[1].status.as_mut().unwrap().node_info = Some(info);
    let nodes = nodes.map(Arc::new);
    assert!(check_tunnels(&nodes).is_ok() && pending(&nodes, Goal::Encrypted).is_empty());
}
