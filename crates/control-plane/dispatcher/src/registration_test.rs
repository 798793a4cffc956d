use k8s_openapi::api::core::v1::NodeCondition;
use quorate_objects::node_features::{self, Feature};
use serde_json::json;

use super::*;

fn condition(type_: &str, status: &str) -> NodeCondition {
    NodeCondition { type_: type_.into(), status: status.into(), ..NodeCondition::default() }
}

fn status(conditions: Vec<NodeCondition>) -> NodeStatus {
    NodeStatus { conditions: Some(conditions), ..NodeStatus::default() }
}

#[test]
fn agent_updates_all_conditions_except_ready() {
    let old = status(vec![condition("Ready", "True"), condition("DiskPressure", "False")]);
    let given = status(vec![condition("Ready", "False"), condition("DiskPressure", "True")]);
    let new = merged(&old, &given).conditions.unwrap();
    assert_eq!(new, vec![condition("Ready", "True"), condition("DiskPressure", "True")]);
}

#[test]
fn merge_keeps_omitted_status_fields() {
    let old = NodeStatus {
        capacity: Some([("cpu".to_owned(), Default::default())].into()),
        ..NodeStatus::default()
    };
    assert_eq!(merged(&old, &NodeStatus::default()), old);
}

fn decode(node: &Value) -> Result<Registration, Status> {
    let node_json = node.to_string().into();
    let register = v1::Register { node_name: "n1".into(), node_json, ..Default::default() };
    Registration::decode(&register, "cluster")
}

#[test]
fn agent_sets_only_labels_and_taints() {
    for (part, field, value) in [
        ("spec", "podCIDR", json!("10.0.0.0/8")),
        ("spec", "providerID", json!("other")),
        ("metadata", "finalizers", json!(["example.com/forever"])),
        ("metadata", "annotations", json!({"a": "b"})),
    ] {
        let error = decode(&json!({part: {field: value}})).err().unwrap();
        assert!(error.message().contains(&format!("cannot set {part}.{field}")), "{error}");
    }
    let reserved = ["a.node-restriction.kubernetes.io/b", "node-restriction.kubernetes.io/pci"];
    let registration = decode(&json!({
        "metadata": {"labels": {
            "disk": "ssd", "node-role.kubernetes.io/worker": "", reserved[0]: "", reserved[1]: "",
        }},
        "spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]},
    }));
    let Registration { node, reserved_labels, .. } = registration.unwrap();
    assert_eq!(reserved_labels, reserved);
    assert!(node.metadata.labels.unwrap().keys().eq(["disk", "node-role.kubernetes.io/worker"]));
    assert_eq!(node.spec.unwrap().taints.unwrap().len(), 1);
}

#[test]
fn network_condition_survives_restart_but_not_omission() {
    let old = status(vec![condition(pod_network::HEALTHY, "False")]);
    let mut checking = condition(pod_network::HEALTHY, "Unknown");
    checking.reason = Some(pod_network::CHECKING.into());
    assert_eq!(merged(&old, &status(vec![checking])).conditions, old.conditions);
    let without_check = status(vec![condition("DiskPressure", "False")]);
    assert_eq!(merged(&old, &without_check).conditions, without_check.conditions);
}

#[test]
fn report_replaces_declared_features() {
    let mut declared = NodeStatus::default();
    node_features::declare_in_status(&mut declared, &Feature::ALL);
    assert_eq!(merged(&NodeStatus::default(), &declared), declared);
    assert_eq!(merged(&declared, &NodeStatus::default()).declared_features, None);
}

#[test]
fn registration_keeps_extended_resources() {
    let with = |list: Value| -> NodeStatus {
        serde_json::from_value(json!({"capacity": list, "allocatable": list})).unwrap()
    };
    let old = with(json!({"cpu": "2", "ephemeral-storage": "1Gi", "example.com/dongle": "2"}));
    let new = merged(&old, &with(json!({"cpu": "4"})));
    assert_eq!(new, with(json!({"cpu": "4", "example.com/dongle": "2"})));
}
