use serde_json::{Value, json};

use super::*;

fn volume(spec: Value) -> PersistentVolume {
    serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
}

fn of_driver(driver: &str) -> PersistentVolume {
    volume(json!({"csi": {"driver": driver, "volumeHandle": "vol-1"}}))
}

#[test]
fn names_match_kubernetes() {
    let disk = of_driver("disk.example.com");
    let disk = source(&disk).unwrap();
    assert_eq!(unique_name(disk), "kubernetes.io/csi/disk.example.com^vol-1");
    // printf vol-1disk.example.comn1 | sha256sum
    let name = "csi-67beaef07640111ae4680dbb1618fdc2d7e8b400988a31892dc9e25a33572edd";
    assert_eq!(attachment_name(disk, "n1"), name);
}

#[test]
fn docker_volumes_are_not_csi() {
    assert!(source(&of_driver(storage::PROVISIONER)).is_none());
    assert!(source(&of_driver(storage::DRIVER_VOLUME)).is_none());
}

#[test]
fn only_network_storage_is_reachable_elsewhere() {
    let node = |name: &str| -> Node {
        serde_json::from_value(json!({"metadata": {"name": name, "labels": {"host": name}}}))
            .unwrap()
    };
    let nodes = [node("n1"), node("n2")];
    let elsewhere = |volume: &PersistentVolume| storage::reachable_elsewhere(volume, "n1", &nodes);
    assert!(elsewhere(&of_driver("disk.example.com")));
    assert!(elsewhere(&volume(json!({"nfs": {"server": "s", "path": "/"}}))));
    assert!(!elsewhere(&of_driver(storage::PROVISIONER)));
    assert!(!elsewhere(&volume(json!({"hostPath": {"path": "/x"}}))));
    let here = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["n1"]}]});
    assert!(!elsewhere(&volume(json!({
        "csi": {"driver": "lvm.example.com", "volumeHandle": "v"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
    }))));
}

#[test]
fn unknown_storage_counts_as_a_disk() {
    let csi = |driver: &str, fs: &str| json!({"driver": driver, "volumeHandle": "h", "fsType": fs});
    let docker = |mut attributes: Value| {
        attributes["shared"] = json!("true");
        json!({"driver": storage::DRIVER_VOLUME, "volumeHandle": "h", "volumeAttributes": attributes})
    };
    for (source, expected) in [
        (csi("org.democratic-csi.iscsi", "ext4"), true),
        (csi("example.com", ""), true),
        (csi("example.com", "nfs"), false),
        (csi("nfs.csi.k8s.io", ""), false),
        (csi(storage::PROVISIONER, ""), false),
        (docker(json!({"driver": "rexray/ebs"})), true),
        (docker(json!({"option.device": "/dev/sdb", "option.type": "ext4"})), true),
        (docker(json!({"option.device": "/mnt/quorate/volumes", "option.o": "bind"})), false),
    ] {
        let with = |modes: &[&str]| is_disk(&volume(json!({"csi": source, "accessModes": modes})));
        assert_eq!(with(&["ReadWriteOnce", "ReadOnlyMany"]), expected, "{source}");
        assert!(!with(&["ReadWriteOnce", "ReadWriteMany"]) && !with(&["ReadOnlyMany"]));
    }
}
