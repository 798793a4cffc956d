use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolume, PersistentVolumeClaim, Secret, Service,
};
use quorate_assignments::Assignments;
use quorate_assignments::lookup::Lookup;
use quorate_objects::csi::attachment_name;
use quorate_proto::v1;
use serde_json::{Value, from_value, json};

use super::*;

/// One PVC, "data", and its PV.
struct Bound {
    claim: Value,
    volume: Value,
}

impl Bound {
    fn new(spec: &Value) -> Self {
        let claim = json!({"metadata": {"namespace": "ns", "name": "data", "uid": "c"},
            "spec": {"volumeName": "pv"}, "status": {"capacity": {"storage": "10"}}});
        let mut volume = json!({"metadata": {"name": "pv"}, "spec": {
            "claimRef": {"uid": "c"}, "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "10"}, "csi": {"driver": "d.io", "volumeHandle": "h"}}});
        volume["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        Self { claim, volume }
    }

    fn source(&self) -> Source {
        source::of_pod(self, &pod(&json!([claim("a", false)]))).pop().unwrap()
    }

    fn new_size(&self, known: i64) -> Option<i64> {
        let Origin::Persistent(binding) = self.source().origin else { panic!("not a PV") };
        upkeep::new_size(&binding, known)
    }
}

impl Lookup for Bound {
    fn config_map(&self, _: &str, _: &str) -> Option<Arc<ConfigMap>> {
        None
    }

    fn secret(&self, _: &str, _: &str) -> Option<Arc<Secret>> {
        None
    }

    fn claim(&self, _: &str, _: &str) -> Option<Arc<PersistentVolumeClaim>> {
        Some(Arc::new(from_value(self.claim.clone()).unwrap()))
    }

    fn volume(&self, _: &str) -> Option<Arc<PersistentVolume>> {
        Some(Arc::new(from_value(self.volume.clone()).unwrap()))
    }

    fn services(&self, _: &str) -> Vec<Service> {
        Vec::new()
    }
}

fn claim(name: &str, read_only: bool) -> Value {
    json!({"name": name, "persistentVolumeClaim": {"claimName": "data", "readOnly": read_only}})
}

fn pod(volumes: &Value) -> Pod {
    let spec = json!({"containers": [], "volumes": volumes, "securityContext": {"fsGroup": 7}});
    from_value(json!({"metadata": {"namespace": "ns", "name": "p", "uid": "u"}, "spec": spec}))
        .unwrap()
}

#[test]
fn ignores_pv_of_another_claim() {
    let other = Bound::new(&json!({"claimRef": {"uid": "other"}}));
    assert!(source::of_pod(&other, &pod(&json!([claim("a", false)]))).is_empty());
}

#[test]
fn one_claim_is_mounted_once() {
    let pod = pod(&json!([claim("a", true), claim("b", false)]));
    let sources = source::of_pod(&Bound::new(&json!({})), &pod);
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
    let container = |value: Value| from_value::<Container>(value).unwrap();
    let mounts =
        container(json!({"name": "c", "volumeMounts": [{"name": "a", "mountPath": "/a"}]}));
    let maps =
        container(json!({"name": "c", "volumeDevices": [{"name": "a", "devicePath": "/d"}]}));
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
        let set = vec![v1::Object { json: value.to_string().into(), ..v1::Object::default() }];
        let mut assignments = Assignments::default();
        let message = v1::Assignments { term: 1, complete, set, ..v1::Assignments::default() };
        assignments.apply(message).unwrap();
        inputs::attachment(&assignments, &binding.csi, "n").ok()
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
        let set = vec![v1::Object { json: driver.to_string().into(), ..v1::Object::default() }];
        let mut assignments = Assignments::default();
        let message = v1::Assignments { term: 1, complete, set, ..v1::Assignments::default() };
        assignments.apply(message).unwrap();
        assert_eq!(inputs::attachment(&assignments, &binding.csi, "n").is_ok(), complete);
    }
    let may_move = |spec: Value| {
        crate::pods::volumes::claims::may_move(
            &Bound::new(&spec),
            &pod(&json!([claim("a", false)])),
        )
    };
    let nfs = json!({"server": "s", "path": "/"});
    assert!(may_move(json!({"csi": null, "nfs": nfs})));
    assert!(!may_move(json!({"csi": null, "nfs": nfs, "accessModes": ["ReadWriteMany"]})));
    assert!(!may_move(json!({"csi": null, "local": {"path": "/data"}})));
}
