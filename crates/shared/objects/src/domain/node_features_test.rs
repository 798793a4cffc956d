#![allow(clippy::unwrap_used)]

use serde_json::{Value, json};

use super::*;

fn node(value: Value) -> Node {
    serde_json::from_value(value).unwrap()
}

fn declaring(features: &[Feature]) -> Node {
    let mut node = node(json!({"status": {"nodeInfo": {"kubeletVersion": "quorate-1"}}}));
    declare(&mut node, features);
    node
}

#[test]
fn supports_only_declared_features() {
    for feature in Feature::ALL {
        assert_eq!(of_registration(&declaring(&[feature]), false), [feature]);
    }
}

#[test]
fn declared_names_are_sorted_and_unique() {
    let mut features = Feature::ALL;
    features.reverse();
    let names = declaring(&features).status.unwrap().declared_features.unwrap();
    assert!(names.windows(2).all(|pair| pair[0] < pair[1]), "{names:?}");
}

#[test]
fn ignores_features_of_later_releases() {
    let later = node(json!({"status": {"declaredFeatures": ["QuorateAllPorts", "QuorateLater"]}}));
    assert_eq!(of_registration(&later, false), [Feature::AllPorts]);
}

#[test]
fn reads_legacy_announcements() {
    assert_eq!(of_registration(&Node::default(), true), [Feature::Holding]);
    let earlier = node(json!({
        "metadata": {"labels": {"quorate.dev/named-users": "true"}},
        "status": {"nodeInfo": {"kubeProxyVersion": "quorate-0.2.0"}},
    }));
    assert_eq!(of_registration(&earlier, false), [Feature::FloatingAddresses, Feature::NamedUsers]);
}

#[test]
fn writes_legacy_announcements() {
    let all = serde_json::to_value(declaring(&Feature::ALL)).unwrap();
    assert_eq!(all["metadata"]["labels"], json!({"quorate.dev/named-users": "true"}));
    assert_eq!(all["status"]["nodeInfo"]["kubeProxyVersion"], "quorate-1");
    let none = serde_json::to_value(declaring(&[])).unwrap();
    assert_eq!(none["status"]["nodeInfo"]["kubeProxyVersion"], "");
}
