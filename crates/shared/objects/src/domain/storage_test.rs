use serde_json::{Value, json};

use super::*;

fn claim(change: impl FnOnce(&mut Value)) -> PersistentVolumeClaim {
    let mut value = json!({
        "metadata": {"namespace": "d", "name": "data", "uid": "u1"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "local",
            "volumeMode": "Filesystem", "resources": {"requests": {"storage": "1Gi"}}},
    });
    change(&mut value);
    serde_json::from_value(value).unwrap()
}

fn class(provisioner: &str) -> StorageClass {
    serde_json::from_value(json!({
        "metadata": {"name": "local"}, "provisioner": provisioner, "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
    }))
    .unwrap()
}

fn class_with(parameters: Value) -> StorageClass {
    StorageClass { parameters: serde_json::from_value(parameters).unwrap(), ..class(PROVISIONER) }
}

#[test]
fn a_provisioned_volume_suits_its_claim_and_stays_on_its_node() {
    let claim = claim(|_| {});
    let volume = provision(&claim, &class(PROVISIONER), "n1");
    assert_eq!(volume.metadata.name.as_deref(), Some("pvc-u1"));
    assert!(suits(&volume, &claim) && is_free_for(&volume, &claim) && is_bound_to(&volume, &claim));
    assert_eq!(docker_volume(&volume), Some(DockerVolume { name: "pvc-u1", node: "n1" }));
    let labels = |name: &str| BTreeMap::from([(HOSTNAME.to_owned(), name.to_owned())]);
    assert!(reaches(&volume, "n1", &labels("n1")) && !reaches(&volume, "n2", &labels("n2")));
}

#[test]
fn what_cannot_be_provided_says_what_to_do() {
    let ours = class(PROVISIONER);
    assert_eq!(unprovisionable_reason(&claim(|_| {}), &ours), None);
    let cases: [(&str, Value, &str); 4] = [
        ("/spec/accessModes", json!(["ReadWriteMany"]), "use ReadWriteOnce"),
        ("/spec/volumeMode", json!("Block"), "use Filesystem"),
        ("/spec/selector", json!({"matchLabels": {"a": "b"}}), "selector; remove the selector"),
        ("/spec/dataSource", json!({"kind": "V", "name": "x"}), "dataSource; remove it"),
    ];
    for (pointer, value, says) in cases {
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        let claim = claim(|object| object.pointer_mut(parent).unwrap()[field] = value);
        let why = unprovisionable_reason(&claim, &ours).unwrap();
        assert!(why.contains(says), "{why}");
        assert_eq!(
            unprovisionable_reason(&claim, &class("example.com/disk")),
            None,
            "not ours to say"
        );
    }
}

#[test]
fn a_claim_gets_only_what_it_asks_for() {
    let volume = |change: &dyn Fn(&mut PersistentVolumeSpec)| {
        let mut volume = provision(&claim(|_| {}), &class(PROVISIONER), "n1");
        let spec = volume.spec.as_mut().unwrap();
        spec.claim_ref = None;
        change(spec);
        volume
    };
    let wants = claim(|_| {});
    assert!(suits(&volume(&|_| {}), &wants));
    let small = |spec: &mut PersistentVolumeSpec| {
        spec.capacity = Some(BTreeMap::from([("storage".into(), ApiQuantity("1Mi".into()))]));
    };
    assert!(!suits(&volume(&small), &wants));
    assert!(!suits(&volume(&|spec| spec.storage_class_name = None), &wants));
    assert!(!suits(&volume(&|spec| spec.access_modes = Some(vec![])), &wants));
    assert!(!suits(&volume(&|spec| spec.volume_mode = Some("Block".into())), &wants));
    let selecting = claim(|c| c["spec"]["selector"] = json!({"matchLabels": {"disk": "fast"}}));
    assert!(!suits(&volume(&|_| {}), &selecting));
    let mut fast = volume(&|_| {});
    fast.metadata.labels = Some(BTreeMap::from([("disk".into(), "fast".into())]));
    assert!(suits(&fast, &selecting));
    let other = claim(|c| c["metadata"]["uid"] = json!("u2"));
    let taken = provision(&claim(|_| {}), &class(PROVISIONER), "n1");
    assert!(!is_free_for(&taken, &other), "bound to a claim of the same name, but not this one");
}

#[test]
fn data_goes_only_with_a_volume_that_is_deleted_unbound_and_says_so() {
    let mut volume = provision(&claim(|_| {}), &class(PROVISIONER), "n1");
    assert_eq!(data_to_remove(&volume), None, "it is not being deleted");
    volume.metadata.deletion_timestamp = Some(crate::values::time::now());
    assert_eq!(data_to_remove(&volume), None, "a claim has it");
    volume.metadata.finalizers = Some(vec![DATA_FINALIZER.into()]);
    assert!(data_to_remove(&volume).is_some());
    volume.spec.as_mut().unwrap().persistent_volume_reclaim_policy = Some("Retain".into());
    assert_eq!(data_to_remove(&volume), None, "it is to be kept");
}

#[test]
fn class_passes_fs_group_consent_to_its_volumes() {
    let mut class = class(PROVISIONER);
    for (value, allows) in [("false", false), ("true", true)] {
        class.metadata.annotations = Some([(APPLY_FS_GROUP.to_owned(), value.to_owned())].into());
        assert_eq!(allows_fs_group(&provision(&claim(|_| {}), &class, "n1").metadata), allows);
    }
}

#[test]
fn the_newest_default_class_counts() {
    let named = |name: &str, created: &str, default: &str| -> StorageClass {
        serde_json::from_value(json!({
            "metadata": {"name": name, "creationTimestamp": created,
                "annotations": {(DEFAULT_CLASS): default}},
            "provisioner": "p",
        }))
        .unwrap()
    };
    let classes = [
        named("old", "2026-01-01T00:00:00Z", "true"),
        named("new", "2026-02-01T00:00:00Z", "true"),
        named("newest", "2026-03-01T00:00:00Z", "false"),
    ];
    assert_eq!(default_class(classes.iter()), Some("new"));
    assert_eq!(default_class(classes[2..].iter()), None);
}

#[test]
fn a_shared_class_makes_volumes_without_node_affinity() {
    let shared = class_with(json!({"driver": "plugin", "option.size": "1", "shared": "true"}));
    assert!(parameter_errors(&shared).is_empty());
    let many = claim(|object| object["spec"]["accessModes"] = json!(["ReadWriteMany"]));
    assert_eq!(unprovisionable_reason(&many, &shared), None);
    let mut volume = provision(&many, &shared, "n1");
    assert_eq!(node_affinity(&volume), None);
    assert_eq!(volume.spec.as_ref().unwrap().csi.as_ref().unwrap().driver, DRIVER_VOLUME);
    let options = BTreeMap::from([("size".to_owned(), "1".to_owned())]);
    let name = Some("plugin".to_owned());
    assert_eq!(driver_of(&volume), VolumeDriver { name, options, shared: true });
    volume.metadata.annotations = Some(BTreeMap::from([(CLEANUP_NODE.into(), "n2".into())]));
    assert_eq!(docker_volume(&volume).unwrap().node, "n2");
    let pinned = class_with(json!({"driver": "plugin"}));
    assert!(node_affinity(&provision(&claim(|_| {}), &pinned, "n1")).is_some());
    for wrong in [json!({"type": "ssd"}), json!({"shared": "true"}), json!({"shared": "yes"})] {
        let wrong = class_with(wrong);
        assert_eq!(parameter_errors(&wrong).len(), 1);
        assert!(unprovisionable_reason(&many, &wrong).is_some());
    }
}

#[test]
fn subdirectory_class_gives_each_pvc_its_own_device() {
    let with = |change: Value| {
        let mut parameters = json!({"shared": "true", "subdirectory": "true",
            "option.type": "nfs", "option.device": ":/"});
        parameters.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        class_with(parameters)
    };
    assert!(parameter_errors(&with(json!({}))).is_empty());
    let mut volume = provision(&claim(|_| {}), &with(json!({})), "n1");
    assert_eq!(driver_of(&volume).options["device"], ":/pvc-u1");
    let (parent, name) = subdirectory_of(&volume).unwrap();
    assert_eq!((parent.options["device"].as_str(), name), (":/", "pvc-u1"));
    volume.spec.as_mut().unwrap().csi.as_mut().unwrap().volume_handle = "pvc-u2".into();
    assert_eq!(subdirectory_of(&volume), None, "the device is another directory");
    let whole = provision(&claim(|_| {}), &with(json!({"subdirectory": "false"})), "n1");
    assert_eq!(subdirectory_of(&whole), None);
    for wrong in ["shared", "option.type", "subdirectory"] {
        let class = with(json!({wrong: "no"}));
        assert!(parameter_errors(&class).iter().any(|(key, _)| *key == "subdirectory"), "{wrong}");
    }
}
