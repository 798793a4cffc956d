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
