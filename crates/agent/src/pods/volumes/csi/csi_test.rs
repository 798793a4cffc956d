use quorate_assignments::SharedLookup;
use quorate_objects::csi::attachment_name;
use serde_json::{Value, json};

use super::*;
use crate::pods::fake::{assignments, lookup, parse};
use crate::pods::volumes::claims;

/// One PVC, "data", and its PV.
struct Bound {
    claim: Value,
    volume: Value,
}

impl Bound {
    fn new(spec: &Value) -> Self {
        let claim = json!({"kind": "PersistentVolumeClaim",
            "metadata": {"namespace": "ns", "name": "data", "uid": "c"},
            "spec": {"volumeName": "pv"}, "status": {"capacity": {"storage": "10"}}});
        let mut volume = json!({"kind": "PersistentVolume", "metadata": {"name": "pv"}, "spec": {
            "claimRef": {"uid": "c"}, "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "10"}, "csi": {"driver": "d.io", "volumeHandle": "h"}}});
        volume["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        Self { claim, volume }
    }

    fn lookup(&self) -> SharedLookup {
        lookup(&[self.claim.clone(), self.volume.clone()])
    }

    fn source(&self) -> Source {
        source::of_pod(&self.lookup(), &pod(&json!([claim("a", false)]))).pop().unwrap()
    }

    fn new_size(&self, known: i64) -> Option<i64> {
        let Origin::Persistent(binding) = self.source().origin else { panic!("not a PV") };
        upkeep::new_size(&binding, known)
    }
}

fn claim(name: &str, read_only: bool) -> Value {
    json!({"name": name, "persistentVolumeClaim": {"claimName": "data", "readOnly": read_only}})
}

fn pod(volumes: &Value) -> Pod {
    let spec = json!({"containers": [], "volumes": volumes, "securityContext": {"fsGroup": 7}});
    parse(json!({"metadata": {"namespace": "ns", "name": "p", "uid": "u"}, "spec": spec}))
}

#[test]
fn ignores_pv_of_another_claim() {
    let other = Bound::new(&json!({"claimRef": {"uid": "other"}}));
    assert!(source::of_pod(&other.lookup(), &pod(&json!([claim("a", false)]))).is_empty());
}

#[test]
fn one_claim_is_mounted_once() {
    let pod = pod(&json!([claim("a", true), claim("b", false)]));
    let sources = source::of_pod(&Bound::new(&json!({})).lookup(), &pod);
    assert_eq!(sources.len(), 1);
    assert_eq!(sources[0].names, ["a", "b"]);
    assert!(!sources[0].volume.read_only);
}

#[test]
fn fs_group_follows_policy() {
    let ext4 = json!({"driver": "d.io", "volumeHandle": "h", "fsType": "ext4"});
    let read_only = json!({"driver": "d.io", "volumeHandle": "h", "readOnly": true});
    for (spec, policy, applied) in [
        (json!({}), None, false),
        (json!({}), Some("File"), true),
        (json!({"csi": ext4}), None, true),
        (json!({"csi": ext4}), Some("None"), false),
        (json!({"csi": ext4, "accessModes": ["ReadWriteMany"]}), None, false),
        (json!({"csi": read_only}), Some("File"), false),
        (json!({"volumeMode": "Block"}), Some("File"), false),
    ] {
        assert_eq!(Bound::new(&spec).source().takes_fs_group(policy), applied, "{spec} {policy:?}");
    }
}

#[test]
fn block_volume_needs_volume_devices() {
    let mounts = parse(json!({"name": "c", "volumeMounts": [{"name": "a", "mountPath": "/a"}]}));
    let maps = parse(json!({"name": "c", "volumeDevices": [{"name": "a", "devicePath": "/d"}]}));
    let block = [Bound::new(&json!({"volumeMode": "Block"})).source()];
    assert!(check_modes(&mounts, &block).unwrap_err().to_string().contains("use volumeDevices"));
    assert!(check_modes(&maps, &[]).unwrap_err().to_string().contains("use volumeMounts"));
    check_modes(&maps, &block).unwrap();

    let mut extras = Extras::default();
    extras.add(&pod(&json!([claim("a", true)])), &maps, &block[0], Path::new("/target"));
    let device =
        DevicePath { source: "/target".into(), target: "/d".into(), permissions: "r".into() };
    assert_eq!(extras.devices, [device]);
}

#[test]
fn expansion_waits_for_the_resizer() {
    let mut bound = Bound::new(&json!({"capacity": {"storage": "20"}}));
    assert_eq!(bound.new_size(10), None);
    bound.claim["status"]["allocatedResourceStatuses"] = json!({"storage": "NodeResizePending"});
    assert_eq!(bound.new_size(10), Some(20));

    bound.claim["status"] = json!({"capacity": {"storage": "20"}});
    assert_eq!(bound.new_size(10), None);
    bound.volume["spec"]["accessModes"] = json!(["ReadWriteMany"]);
    assert_eq!((bound.new_size(10), bound.new_size(20)), (Some(20), None));
}

#[test]
fn needs_confirmed_attachment() {
    let Origin::Persistent(binding) = Bound::new(&json!({})).source().origin else { panic!() };
    let attached = |complete: bool, attached: bool, deleted: Option<&str>| {
        let value = json!({"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment",
            "metadata": {"name": attachment_name(&binding.csi, "n"), "uid": "va",
                "deletionTimestamp": deleted},
            "spec": {"attacher": "d.io", "nodeName": "n", "source": {}},
            "status": {"attached": attached, "attachmentMetadata": {"lun": "3"}}});
        inputs::attachment(&assignments(&[value], complete), &binding.csi, "n").ok()
    };
    assert_eq!(attached(true, true, None).unwrap().publish_context["lun"], "3");
    assert!(attached(false, true, None).is_none());
    assert!(attached(true, false, None).is_none());
    assert!(attached(true, true, Some("2026-01-01T00:00:00Z")).is_none());
}

#[test]
fn saved_assignments_mount_nothing() {
    let Origin::Persistent(binding) = Bound::new(&json!({})).source().origin else { panic!() };
    let driver = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver",
        "metadata": {"name": "d.io"}, "spec": {"attachRequired": false}});
    for complete in [false, true] {
        let assignments = assignments(std::slice::from_ref(&driver), complete);
        assert_eq!(inputs::attachment(&assignments, &binding.csi, "n").is_ok(), complete);
    }
    let pod = pod(&json!([claim("a", false)]));
    let may_move = |spec: Value| claims::may_move(&Bound::new(&spec).lookup(), &pod);
    let nfs = json!({"server": "s", "path": "/"});
    assert!(may_move(json!({"csi": null, "nfs": nfs})));
    assert!(!may_move(json!({"csi": null, "nfs": nfs, "accessModes": ["ReadWriteMany"]})));
    assert!(!may_move(json!({"csi": null, "local": {"path": "/data"}})));
}
