use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};

use quorate_objects::storage::{PROVISIONER, SELECTED_NODE};
use serde_json::{Value, json};

use super::*;
use crate::pods::fake::{lookup, parse};

fn pod() -> Pod {
    parse(json!({
        "metadata": {"name": "p", "namespace": "default", "uid": "u"},
        "spec": {"containers": [], "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]},
    }))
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
    match source(&pod(), "data", "c", &lookup(objects), "n1") {
        Ok(resolved) => Ok(resolved.source),
        Err(StepError::Failed { reason, message }) => Err((reason, message)),
        Err(StepError::Runtime(error)) => panic!("{error}"),
    }
}

#[test]
fn waits_for_missing_or_unbound_pvc() {
    for (objects, says) in [
        (vec![], "\"c\" not found"),
        (vec![claim(None)], "is not bound yet"),
        (vec![claim(Some("v"))], "\"v\" not found"),
        (vec![claim(Some("v")), volume(&json!({"claimRef": null}))], "is not bound to PVC"),
    ] {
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
    let spec =
        VolumeSpec { name: "pvc-cu".into(), claim: "default/c".into(), ..Default::default() };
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
        options: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        pod_uid: Some("u".into()),
        ..Default::default()
    };
    assert_eq!(look(&[claim(Some("v")), nfs("s")]).unwrap(), Source::DockerVolume(spec));
    let (_, message) = look(&[claim(Some("v")), nfs("s,bind")]).unwrap_err();
    assert!(message.contains("nfs.server"), "{message}");
}

#[test]
fn fs_group_changes_an_export_only_with_consent() {
    let mut pod = pod();
    pod.spec.as_mut().unwrap().security_context = parse(json!({"fsGroup": 2000}));
    // The user of a PVC does not own the export.
    pod.metadata.annotations = Some([(storage::APPLY_FS_GROUP.into(), "true".into())].into());
    let decide = |volume: &Value| {
        let lookup = lookup(&[claim(Some("v")), volume.clone()]);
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
        let object: PersistentVolume = parse(object);
        assert_eq!(is_local(&object), is_changed);
    }
    let (mut pod, mut ignored) = (pod(), Vec::new());
    let security = json!({"fsGroup": fs::metadata(&data).unwrap().gid()});
    pod.spec.as_mut().unwrap().security_context = parse(security);
    assert!(set_group(&Arc::new(pod), "data", &link, &mut ignored).await.is_ok());
    assert_eq!(fs::metadata(&data).unwrap().mode() & 0o2070, 0o2070, "{ignored:?}");
}

#[test]
fn held_pvc_starts_only_its_holder_pod() {
    let mut held = claim(Some("v"));
    held["metadata"]["annotations"][volume_access::HOLD] = json!("restore");
    let (lookup, mut pod) = (lookup(&[held]), pod());
    let refused = check_hold(&pod, "c", &lookup);
    assert!(matches!(refused, Err(StepError::Failed { reason: CONTAINER_CREATING, .. })));
    pod.metadata.labels = Some([(volume_access::OPERATION_LABEL.into(), "restore".into())].into());
    assert!(check_hold(&pod, "c", &lookup).is_ok());
}
