#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};

use quorate_assignments::{Assignments, SharedAssignments};
use quorate_objects::storage::{PROVISIONER, SELECTED_NODE};
use quorate_proto::v1;
use serde_json::{Value, json};

use super::*;

fn pod() -> Pod {
    serde_json::from_value(json!({
        "metadata": {"name": "p", "namespace": "default", "uid": "u"},
        "spec": {"containers": [], "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]},
    }))
    .unwrap()
}

fn shared(objects: &[Value]) -> SharedAssignments {
    let mut all = Assignments::default();
    let set = objects.iter().map(|object| v1::Object {
        json: object.to_string().into_bytes().into(),
        ..Default::default()
    });
    let message = v1::Assignments { term: 1, set: set.collect(), ..Default::default() };
    all.apply(message).unwrap();
    Arc::new(parking_lot::RwLock::new(all))
}

fn claim(volume: Option<&str>) -> Value {
    json!({"kind": "PersistentVolumeClaim",
        "metadata": {"name": "c", "namespace": "default", "uid": "cu",
            "annotations": {(SELECTED_NODE): "n1"}},
        "spec": {"volumeName": volume}})
}

fn volume(source: &Value) -> Value {
    let mut value = json!({"kind": "PersistentVolume", "metadata": {"name": "v"},
        "spec": {"claimRef": {"namespace": "default", "name": "c", "uid": "cu"}}});
    value["spec"].as_object_mut().unwrap().extend(source.as_object().unwrap().clone());
    value
}

fn look(objects: &[Value]) -> Result<Source, (&'static str, String)> {
    let lookup = SharedLookup(shared(objects));
    source(&pod(), "data", "c", &lookup, "n1").map(|resolved| resolved.source).map_err(|error| {
        match error {
            StepError::Failed { reason, message } => (reason, message),
            StepError::Runtime(error) => panic!("{error}"),
        }
    })
}

#[test]
fn waits_for_missing_or_unbound_pvc() {
    let cases: [(Vec<Value>, &str); 4] = [
        (vec![], "\"c\" not found"),
        (vec![claim(None)], "is not bound yet"),
        (vec![claim(Some("v"))], "\"v\" not found"),
        (
            vec![claim(Some("v")), {
                let mut free = volume(&json!({}));
                free["spec"].as_object_mut().unwrap().remove("claimRef");
                free
            }],
            "is not bound to PVC",
        ),
    ];
    for (objects, says) in cases {
        let (reason, message) = look(&objects).unwrap_err();
        assert_eq!(reason, CONTAINER_CREATING);
        assert!(message.contains(says), "{message}");
    }
}

#[test]
fn resolves_pvc_to_volume_source() {
    let docker = |node: &str| {
        volume(&json!({"csi": {"driver": PROVISIONER, "volumeHandle": "pvc-cu",
            "volumeAttributes": {"node": node}}}))
    };
    let spec = VolumeSpec {
        name: "pvc-cu".into(),
        claim: "default/c".into(),
        driver: None,
        options: BTreeMap::new(),
        pod_uid: None,
        adopted: false,
    };
    assert_eq!(look(&[claim(Some("v")), docker("n1")]).unwrap(), Source::DockerVolume(spec));
    let (reason, message) = look(&[claim(Some("v")), docker("n2")]).unwrap_err();
    assert!(reason == CONFIG_ERROR && message.contains("on node n2"), "{message}");
    let host = volume(&json!({"hostPath": {"path": "/x", "type": "DirectoryOrCreate"}}));
    let directory = Source::Directory { path: "/x".into(), kind: "DirectoryOrCreate".into() };
    assert_eq!(look(&[claim(Some("v")), host]).unwrap(), directory);
    let other = volume(&json!({"csi": {"driver": "example.com", "volumeHandle": "x"}}));
    let (_, message) = look(&[claim(Some("v")), other]).unwrap_err();
    assert!(message.contains("use hostPath"), "{message}");
}

#[test]
fn nfs_pv_becomes_per_pod_docker_volume() {
    let nfs = |server: &str| {
        volume(&json!({"nfs": {"path": "/x", "server": server, "readOnly": true},
            "mountOptions": ["nfsvers=4.1", "hard"]}))
    };
    let options = [("type", "nfs"), ("device", ":/x"), ("o", "addr=s,nfsvers=4.1,hard,ro")];
    let spec = VolumeSpec {
        name: "quorate-u-data".into(),
        claim: "default/c".into(),
        driver: None,
        options: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        pod_uid: Some("u".into()),
        adopted: false,
    };
    assert_eq!(look(&[claim(Some("v")), nfs("s")]).unwrap(), Source::DockerVolume(spec));
    let (_, message) = look(&[claim(Some("v")), nfs("s,bind")]).unwrap_err();
    assert!(message.contains("nfs.server"), "{message}");
}

#[test]
fn fs_group_changes_an_export_only_with_consent() {
    let mut pod = pod();
    pod.spec.as_mut().unwrap().security_context =
        serde_json::from_value(json!({"fsGroup": 2000})).unwrap();
    // The user of a PVC does not own the export.
    pod.metadata.annotations = Some([(storage::APPLY_FS_GROUP.into(), "true".into())].into());
    let decide = |volume: &Value| {
        let lookup = SharedLookup(shared(&[claim(Some("v")), volume.clone()]));
        let mut resolved = source(&pod, "data", "c", &lookup, "n1").ok().unwrap();
        let sets = sets_group(&pod, "data", resolved.allows_fs_group, &mut resolved.ignored);
        (sets, resolved.ignored.concat())
    };
    let mut export = volume(&json!({"nfs": {"path": "/x", "server": "s"}}));
    let (sets, warning) = decide(&export);
    assert!(!sets && warning.contains(storage::APPLY_FS_GROUP), "{warning}");
    export["metadata"]["annotations"] = json!({storage::APPLY_FS_GROUP: "true"});
    assert_eq!(decide(&export), (true, String::new()));
}

#[tokio::test]
async fn fs_group_reaches_local_pv_behind_symlink() {
    let root = tempfile::tempdir().unwrap();
    let (data, link) = (root.path().join("disk/data"), root.path().join("link"));
    fs::create_dir_all(&data).unwrap();
    symlink("disk", &link).unwrap();
    for (kind, is_changed) in [("local", true), ("hostPath", false)] {
        let object = volume(&json!({kind: {"path": link}}));
        let object: PersistentVolume = serde_json::from_value(object).unwrap();
        assert_eq!(is_local(&object), is_changed);
    }
    let (mut pod, mut ignored) = (pod(), Vec::new());
    let security = json!({"fsGroup": fs::metadata(&data).unwrap().gid()});
    pod.spec.as_mut().unwrap().security_context = serde_json::from_value(security).unwrap();
    assert!(set_group(&Arc::new(pod), "data", &link, &mut ignored).await.is_ok());
    assert_eq!(fs::metadata(&data).unwrap().mode() & 0o2070, 0o2070, "{ignored:?}");
}

#[test]
fn held_pvc_starts_only_its_holder_pod() {
    let mut held = claim(Some("v"));
    held["metadata"]["annotations"][volume_access::HOLD] = json!("restore");
    let (lookup, mut pod) = (SharedLookup(shared(&[held])), pod());
    let refused = check_hold(&pod, "c", &lookup);
    assert!(matches!(refused, Err(StepError::Failed { reason: CONTAINER_CREATING, .. })));
    pod.metadata.labels = Some([(volume_access::OPERATION_LABEL.into(), "restore".into())].into());
    assert!(check_hold(&pod, "c", &lookup).is_ok());
}
