use std::os::unix::fs::symlink;

use serde_json::{Value, json};

use super::*;
use crate::pods::env::NodeValues;
use crate::pods::fake::{lookup, parse};
use crate::pods::volumes::{prepare, refresh, remove_all};

/// A pod whose containers "a" and "b" have the same mounts.
fn pod(volumes: &Value, mounts: &Value) -> Pod {
    parse(json!({"metadata": {"name": "p", "uid": "mounts-test"},
        "spec": {"volumes": volumes, "containers": [
            {"name": "a", "volumeMounts": mounts}, {"name": "b", "volumeMounts": mounts}]}}))
}

fn start(data_dir: &Path, pod: &Pod, index: usize) -> Result<Vec<Bind>, VolumeError> {
    let places = prepare(data_dir, pod, &lookup(&[]), &NodeValues::default(), &BTreeMap::new())?;
    binds(data_dir, pod, &pod.spec.as_ref().unwrap().containers[index], &places, &BTreeMap::new())
}

fn rename_and_refresh(data_dir: &Path, pod: &mut Pod) {
    pod.metadata.name = Some("renamed".into());
    let errors = refresh(data_dir, pod, &lookup(&[]), &NodeValues::default(), &BTreeMap::new());
    assert!(errors.is_empty(), "{errors:?}");
}

fn name_source() -> Value {
    json!({"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]})
}

#[test]
fn sub_path_resists_symlink_swap_and_keeps_data() {
    let (data, host) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let pod = pod(
        &json!([{"name": "v", "hostPath": {"path": host.path()}}]),
        &json!([{"name": "v", "mountPath": "/v", "subPath": "part"}]),
    );
    let part = host.path().join("part");
    fs::create_dir(&part).unwrap();
    fs::write(part.join("file"), "inside").unwrap();
    let started = start(data.path(), &pod, 0);
    fs::rename(&part, host.path().join("moved")).unwrap();
    symlink(data.path(), &part).unwrap();
    match started {
        Ok(binds) => {
            let source = binds[0].source.path();
            assert_eq!(fs::read_to_string(source.join("file")).unwrap(), "inside");
            let error = safe_path::remove(source.parent().unwrap()).unwrap_err();
            assert!(error.to_string().contains("is a mount point"), "{error}");
        }
        Err(error) => assert!(error.to_string().contains("run the agent as root"), "{error}"),
    }
    assert!(start(data.path(), &pod, 1).unwrap_err().to_string().contains("inside its volume"));
    remove_all(data.path()).unwrap();
    assert!(host.path().join("moved/file").exists());
}

#[test]
fn nested_mount_points_survive_updates() {
    let data = tempfile::tempdir().unwrap();
    let mut pod = pod(
        &json!([{"name": "outer", "downwardAPI": name_source()},
            {"name": "inner", "downwardAPI": name_source()}, {"name": "free", "emptyDir": {}}]),
        &json!([{"name": "outer", "mountPath": "app"},
            {"name": "free", "mountPath": "/app/a/b", "mountPropagation": "HostToContainer"},
            {"name": "inner", "mountPath": "/app/file", "subPath": "name"}]),
    );
    let binds = start(data.path(), &pod, 0).unwrap();
    assert_eq!(binds[0].target, "/app");
    assert_eq!(binds.iter().map(|bind| bind.read_only).collect::<Vec<_>>(), [true, false, true]);
    assert_eq!(binds[1].propagation, Propagation::HostToContainer);
    rename_and_refresh(data.path(), &mut pod);
    let outer = binds[0].source.path();
    assert_eq!(fs::read_to_string(outer.join("name")).unwrap(), "renamed");
    assert!(outer.join("a/b").is_dir() && outer.join("file").is_file());
}

#[test]
fn legacy_disk_copy_is_updated_until_unused() {
    let data = tempfile::tempdir().unwrap();
    let sources =
        json!([{"secret": {"name": "s", "optional": true}}, {"downwardAPI": name_source()}]);
    let mut pod = pod(
        &json!([{"name": "v", "projected": {"sources": sources}}]),
        &json!([{"name": "v", "mountPath": "/v"}]),
    );
    let copy = paths::on_disk(data.path(), "mounts-test", "v");
    fs::create_dir_all(&copy).unwrap();
    let binds = start(data.path(), &pod, 0).unwrap();
    assert!(!binds[0].source.path().starts_with(data.path()));
    rename_and_refresh(data.path(), &mut pod);
    for place in [copy.as_path(), binds[0].source.path()] {
        assert_eq!(fs::read_to_string(place.join("name")).unwrap(), "renamed");
    }
    start(data.path(), &pod, 1).unwrap();
    assert!(!copy.exists());
    remove_all(data.path()).unwrap();
}

#[test]
fn only_listed_writable_local_volumes_are_populated() {
    let names = ["listed", "unlisted", "read-only", "remote"];
    let volumes = names.map(|name| {
        json!({"name": name,
            "persistentVolumeClaim": {"claimName": name, "readOnly": name == "read-only"}})
    });
    let mounts = names.map(|name| json!({"name": name, "mountPath": name}));
    let mut pod = pod(&json!(volumes), &json!(mounts));
    let listed = "listed, read-only,remote".to_owned();
    pod.metadata.annotations = Some([(POPULATE_ANNOTATION.to_owned(), listed)].into());
    let data = tempfile::tempdir().unwrap();
    let places = names.map(|name| {
        let folder = if name == "remote" { PathBuf::new() } else { data.path().to_owned() };
        (name.to_owned(), MountSource::Volume { name: name.into(), folder })
    });
    let container = &pod.spec.as_ref().unwrap().containers[0];
    let found = binds(data.path(), &pod, container, &places.into(), &BTreeMap::new()).unwrap();
    let populated = found.iter().filter(|bind| bind.populate).map(|bind| bind.target.as_str());
    assert_eq!(populated.collect::<Vec<_>>(), ["/listed"]);
}
