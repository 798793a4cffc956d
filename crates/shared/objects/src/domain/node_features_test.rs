use serde_json::{Value, json};

use super::*;

fn node(value: Value) -> Node {
    serde_json::from_value(value).unwrap()
}

fn declaring(features: &[Feature]) -> Node {
    let mut node = Node::default();
    declare(&mut node, features);
    node
}

#[test]
fn supports_only_declared_features() {
    for feature in Feature::ALL {
        assert_eq!(of(&declaring(&[feature])), [feature]);
    }
}

#[test]
fn declared_names_are_sorted_and_unique() {
    let mut features = Feature::ALL;
    features.reverse();
    let names = declaring(&features).status.unwrap().declared_features.unwrap();
    assert_eq!(names.len(), 26, "earlier releases look for each");
    assert!(names.windows(2).all(|pair| pair[0] < pair[1]), "{names:?}");
}

#[test]
fn ignores_features_of_later_releases() {
    let later = node(json!({"status": {"declaredFeatures": ["QuorateFaults", "QuorateLater"]}}));
    assert_eq!(of(&later), [Feature::Faults]);
}

#[test]
fn declares_the_label_that_stored_pods_select() {
    assert_eq!(json!(declaring(&[]).metadata.labels), json!({"quorate.dev/named-users": "true"}));
}
