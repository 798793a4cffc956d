use serde_json::json;

use super::*;
use crate::fake::typed;

fn service(target: serde_json::Value) -> Service {
    typed(json!({
        "metadata": {"name": "web", "namespace": "default", "uid": "12345678-0"},
        "spec": {"ports": [{"name": "http", "port": 80, "targetPort": target}]},
    }))
}

fn pod(name: &str, port: i32, ready: bool) -> Arc<Pod> {
    let status = if ready { "True" } else { "False" };
    Arc::new(typed(json!({
        "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"nodeName": "n1", "containers": [
            {"name": "c", "ports": [{"name": "web", "containerPort": port}]},
        ]},
        "status": {"podIP": format!("10.0.0.{port}"), "phase": "Running",
                   "conditions": [{"type": "Ready", "status": status}]},
    })))
}

fn shape(slices: &[EndpointSlice]) -> Vec<(Option<i32>, usize)> {
    let shape = slices.iter().map(|slice| {
        let port = slice.ports.as_ref().unwrap().first().and_then(|port| port.port);
        let ready = |e: &&Endpoint| e.conditions.as_ref().unwrap().ready == Some(true);
        (port, slice.endpoints.as_ref().unwrap().iter().filter(ready).count())
    });
    shape.collect()
}

#[test]
fn resolves_numeric_and_named_ports() {
    let pods = [pod("a", 1, true), pod("b", 2, true), pod("c", 2, false)];
    let by_number = slices(&service(json!(8080)), &pods, |_| NodeState::Up);
    assert_eq!(shape(&by_number), [(Some(8080), 2)]);
    let by_name = slices(&service(json!("web")), &pods, |_| NodeState::Up);
    assert_eq!(shape(&by_name), [(Some(1), 1), (Some(2), 1)]);
    assert_eq!(shape(&slices(&service(json!(80)), &[], |_| NodeState::Up)), [(None, 0)]);
}

#[test]
fn terminating_pods_and_deleted_nodes_are_unready() {
    let mut going = Pod::clone(&pod("a", 1, true));
    going.metadata.deletion_timestamp = Some(quorate_objects::time::now());
    let pods = [Arc::new(going), pod("b", 2, true)];
    assert_eq!(shape(&slices(&service(json!(80)), &pods, |_| NodeState::Up)), [(Some(80), 1)]);
    assert_eq!(shape(&slices(&service(json!(80)), &pods, |_| NodeState::Deleted)), [(Some(80), 0)]);
}

/// `ready`, `serving` and `terminating` of each pod's endpoint, as in "rs-".
fn flags(pods: &[(bool, NodeState)]) -> Vec<String> {
    let objects: Vec<_> = pods.iter().map(|(ready, _)| pod("p", 1, *ready)).collect();
    let pods: Vec<_> = objects.iter().zip(pods).map(|(one, (_, node))| (&**one, *node)).collect();
    let flag = |set: Option<bool>, letter| if set.unwrap() { letter } else { '-' };
    let all = readiness::conditions(&pods, false).into_iter();
    all.map(|c| {
        [flag(c.ready, 'r'), flag(c.serving, 's'), flag(c.terminating, 't')].iter().collect()
    })
    .collect()
}

#[test]
fn traffic_leaves_node_only_if_alternative_exists() {
    use NodeState::{ShuttingDown, Unreachable, Up};
    assert_eq!(flags(&[(true, Up), (true, Unreachable)]), ["rs-", "---"]);
    assert_eq!(flags(&[(false, Up), (true, Unreachable)]), ["---", "rs-"]);
    assert_eq!(flags(&[(false, Unreachable)]), ["---"]);
    assert_eq!(flags(&[(true, Up), (true, ShuttingDown)]), ["rs-", "-st"]);
    assert_eq!(flags(&[(true, Unreachable), (true, ShuttingDown)]), ["---", "rs-"]);
}

#[test]
fn node_lost_pod_remains_last_endpoint() {
    let mut marked = Pod::clone(&pod("a", 1, true));
    pod::set_condition(&mut marked, "Ready", "False", Some(pod::NODE_LOST), None);
    let slices = slices(&service(json!(80)), &[Arc::new(marked)], |_| NodeState::Unreachable);
    assert_eq!(shape(&slices), [(Some(80), 1)]);
}

#[test]
fn splits_endpoints_into_uniquely_named_slices() {
    let pods: Vec<_> = (0..250).map(|n| pod(&format!("p{n}"), n, true)).collect();
    let slices = slices(&service(json!(80)), &pods, |_| NodeState::Up);
    assert_eq!(shape(&slices).iter().map(|(_, n)| *n).collect::<Vec<_>>(), [100, 100, 50]);
    let names: HashSet<_> = slices.iter().map(|slice| slice.metadata.name.clone()).collect();
    assert_eq!(names.len(), 3);
}
