use quorate_runtime::{ContainerInfo, RunState};
use serde_json::json;
use tokio::net::UnixListener;

use super::*;
use crate::allocation::tests::{GPU, pod, record};

async fn may_start(plugins: &DevicePlugins, records: &[ContainerInfo]) -> bool {
    let (pod, active) = (pod("p"), BTreeSet::new());
    let container = &pod.spec.as_ref().unwrap().containers[0];
    let start = Start { pod: &pod, container, records, active: &active };
    let allowed = plugins.check(&start).is_ok();
    assert_eq!(plugins.allocate(&start, true).await.is_ok(), allowed);
    allowed
}

#[tokio::test(start_paused = true)]
async fn pods_wait_for_a_known_plugin() {
    let root = tempfile::tempdir().unwrap();
    let plugins = DevicePlugins::new(root.path());
    assert!(!may_start(&plugins, &[]).await, "the node lacks the resource");
    let earlier = ContainerInfo { devices: BTreeMap::new(), ..record("p", RunState::Exited, "a") };
    assert!(may_start(&plugins, &[earlier]).await, "its removal prevents no restart");
    let manual = json!({"metadata": {}, "status": {"capacity": {GPU: "1"}}});
    let manual: Node = serde_json::from_value(manual).unwrap();
    plugins.observe(&manual);
    assert!(may_start(&plugins, &[]).await, "a resource without a plugin is only counted");
    assert!(!may_start(&plugins, &[record("p", RunState::Exited, "a")]).await);

    let condition = json!({"type": format!("DevicePlugin:{GPU}"), "status": "True"});
    let object = json!({"metadata": {}, "status": {"conditions": [condition]}});
    plugins.observe(&serde_json::from_value(object).unwrap());
    assert!(!may_start(&plugins, &[]).await);
    for status in ["Unknown", "False"] {
        plugins.publish();
        let supply = plugins.report.borrow()[GPU].clone();
        assert_eq!((supply.capacity, supply.healthy, supply.status), (None, 0, status));
        tokio::time::advance(report::GRACE).await;
    }
    plugins.observe(&manual);
    assert!(may_start(&plugins, &[]).await);
}

#[tokio::test(start_paused = true)]
async fn a_plugin_that_never_lists_devices_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let plugins = DevicePlugins::new(root.path());
    plugins.resources.lock().plugins.insert(GPU.to_owned(), Plugin::expected());
    for capacity in [None, Some(0)] {
        plugins.publish();
        assert_eq!(plugins.report.borrow()[GPU].capacity, capacity);
        tokio::time::advance(report::GRACE).await;
    }
}

fn node_with(capacity: serde_json::Value) -> Node {
    let condition = json!({"type": format!("DevicePlugin:{GPU}"), "status": "True"});
    let status =
        json!({"capacity": capacity, "allocatable": {GPU: "1"}, "conditions": [condition]});
    serde_json::from_value(json!({"metadata": {}, "status": status})).unwrap()
}

#[test]
fn a_node_must_have_a_connected_plugins_resource() {
    let supply =
        Supply { capacity: Some(1), healthy: 1, status: "True", reason: "", message: None };
    let supplies = Report::from([(GPU.to_owned(), supply)]);
    assert!(report::missing(&supplies, &node_with(json!({GPU: "1"}))).is_empty());
    for object in [node_with(json!({})), Node::default()] {
        assert!(report::missing(&supplies, &object).contains(GPU));
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_reported_once_and_a_removal_is_final() {
    let root = tempfile::tempdir().unwrap();
    let plugins = DevicePlugins::new(root.path());
    plugins.resources.lock().plugins.insert(GPU.to_owned(), Plugin::expected());
    tokio::time::advance(report::GRACE).await;
    assert!(plugins.observe(&Node::default()));
    assert!(!plugins.observe(&Node::default()), "the master drops the resource");

    // A restarted agent first sees its cached Node, which may predate the removal.
    for plugins in [plugins, DevicePlugins::new(root.path())] {
        assert!(!plugins.observe(&node_with(json!({GPU: "1"}))));
        assert!(!plugins.observe(&Node::default()));
        assert!(plugins.report.borrow().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_plugin_times_out() {
    let root = tempfile::tempdir().unwrap();
    let _never_accepts = UnixListener::bind(root.path().join("a.sock")).unwrap();
    let error = Client::connect(root.path(), "a.sock").await.err().unwrap();
    assert!(error.to_string().contains("no response within"), "{error}");
}
