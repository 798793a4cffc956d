use std::sync::Arc;

use serde_json::{Value, json};

use crate::WriteOptions;
use crate::testing::fixture;

#[tokio::test]
async fn allocatable_follows_extended_capacity() {
    let f = fixture().await;
    let options = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    f.registry.create(node.clone(), &options).await.unwrap();
    // As in Kubernetes, this makes the updates unconditional.
    node["metadata"]["resourceVersion"] = json!("0");
    let list = |cpu: &str, dongles: Option<&str>| match dongles {
        Some(count) => json!({"cpu": cpu, "example.com/dongle": count}),
        None => json!({"cpu": cpu}),
    };
    for (capacity, given, stored) in [
        (Some("2"), None, Some("2")),
        (Some("4"), Some("2"), Some("4")),
        (Some("8"), Some("6"), Some("6")),
        (Some("8"), Some("6"), Some("6")),
        (None, Some("6"), None),
    ] {
        node["status"] = json!({"capacity": list("2", capacity), "allocatable": list("1", given)});
        let written = f.registry.update_status(node.clone(), &options).await.unwrap().value();
        assert_eq!(written["status"]["allocatable"], list("1", stored), "{capacity:?}");
    }
}

#[test]
fn a_plugins_resource_follows_only_its_removal() {
    let node = |all: Value, healthy: Value, conditions: Value| json!({"status": {"capacity": all, "allocatable": healthy, "conditions": conditions}});
    let gpus = |count: &str| json!({"a.com/gpu": count});
    let conditions = json!([{"type": "DevicePlugin:a.com/gpu"}]);
    let old = node(gpus("2"), gpus("2"), conditions.clone());
    let mut grown = node(gpus("3"), gpus("2"), conditions.clone());
    super::follow_capacity(&mut grown, &old);
    assert_eq!(grown["status"]["allocatable"], gpus("2"));
    let mut removed = node(json!({}), gpus("0"), conditions);
    super::follow_capacity(&mut removed, &old);
    assert_eq!(removed, node(json!({}), json!({}), json!([])));
}
