use std::collections::BTreeMap;

use serde_json::json;

use super::*;

fn limited(container: &str, volume: &str) -> Pod {
    let resources = json!({"limits": {"ephemeral-storage": container}});
    serde_json::from_value(json!({"spec": {
        "containers": [{"name": "a", "resources": resources}, {"name": "b", "resources": resources}],
        "volumes": [{"name": "free", "emptyDir": {}}, {"name": "v", "emptyDir": {"sizeLimit": volume}}],
    }}))
    .unwrap()
}

/// KiB in the layer and the log of container "a", and in the volumes "v" and "free".
fn using(layer: u64, log: u64, volume: u64, free: u64) -> PodStorage {
    let entry = |name: &str, kib: u64| (name.to_owned(), kib << 10);
    PodStorage {
        layers: BTreeMap::from([entry("a", layer)]),
        logs: BTreeMap::from([entry("a", log)]),
        volumes: BTreeMap::from([entry("v", volume), entry("free", free)]),
        other: 0,
    }
}

#[test]
fn size_limit_applies_per_volume() {
    let object = limited("0", "64Ki");
    assert!(has_volume_limit(&object));
    assert_eq!(volume_excess(&object, &using(999, 999, 64, 999)), None);
    assert!(volume_excess(&object, &using(0, 0, 65, 0)).unwrap().contains("\"v\" exceeds"));
}

#[test]
fn container_limit_counts_layer_and_log() {
    let object = limited("100Ki", "0");
    assert!(has_ephemeral_limit(&object));
    assert_eq!(ephemeral_excess(&object, &using(60, 40, 0, 0)), None);
    assert!(ephemeral_excess(&object, &using(60, 41, 0, 0)).unwrap().starts_with("Container a "));
}

#[test]
fn pod_limit_includes_volumes() {
    let object = limited("100Ki", "0");
    assert_eq!(ephemeral_excess(&object, &using(50, 0, 50, 100)), None);
    assert!(ephemeral_excess(&object, &using(50, 0, 50, 101)).unwrap().ends_with(" 200Ki."));
    let termination_log = PodStorage { other: 201 << 10, ..PodStorage::default() };
    assert!(ephemeral_excess(&object, &termination_log).is_some());
}

#[test]
fn zero_limit_means_unlimited() {
    let (object, storage) = (limited("0", "0"), using(9, 9, 9, 9));
    assert!(!has_volume_limit(&object) && !has_ephemeral_limit(&object));
    assert_eq!(volume_excess(&object, &storage).or(ephemeral_excess(&object, &storage)), None);
}
