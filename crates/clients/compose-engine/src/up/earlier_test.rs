use quorate_compose::translate::spec_of;
use serde_json::json;

use super::*;
use crate::testing::{project, stored};

const FILE: &str = "services: {db: {image: i, volumes: ['v:/v', './d:/d']}}\nvolumes: {v: {}}";

fn earlier() -> Earlier {
    Earlier { project: "app".into(), namespace: "app".into(), ..Earlier::default() }
}

fn of_old_project(mut object: Object) -> Object {
    object.value["metadata"]["labels"][PROJECT_LABEL] = json!("old");
    Object { namespace: "old".into(), ..object }
}

fn bound_claim() -> Object {
    let mut claim = stored(&project(FILE).1.shared[0]);
    claim.value["spec"]["volumeName"] = json!("pv");
    claim
}

#[test]
fn restored_pin_is_taken_over() {
    let mut application = project(FILE).1;
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}});
    let metadata = json!({"name": name(&application.shared[1])});
    let mut claims = [stored(&json!({"kind": VOLUME, "metadata": metadata, "spec": spec}))];
    take_over(&mut application, &mut claims);
    assert_eq!(application.shared[1]["spec"]["resources"], spec["resources"]);
    assert_eq!(pinned_path(&claims[0]), Some(Path::new("/app/d")));
}

#[test]
fn unreachable_data_stops_up() {
    let mut world = earlier();
    world.claims.push(of_old_project(bound_claim()));
    assert!(world.reserved("app-v").unwrap_err().to_string().contains("-p old -n old up"));
    world.claims.clear();
    let volume = |uid: &str| -> PersistentVolume {
        let spec = json!({"persistentVolumeReclaimPolicy": "Retain",
            "claimRef": {"namespace": "app", "name": "app-v", "uid": uid},
            "csi": {"driver": storage::PROVISIONER, "volumeHandle": "h", "volumeAttributes": {"node": "n"}}});
        serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": spec})).unwrap()
    };
    world.volumes.push(volume("1"));
    assert!(matches!(world.reserved("app-v"), Err(LocateError::Retained { .. })));
    Identity { superseded: Some("1".into()), ..Identity::default() }.store(&mut world.volumes[0]);
    assert!(world.reserved("app-v").unwrap().is_none() && world.is_superseded("h", "n"));
    world.volumes.push(volume(""));
    assert!(world.reserved("app-v").unwrap().is_some());
}

#[test]
fn renamed_service_never_runs_twice() {
    let old = project(FILE).1.workloads.remove(0);
    let new = project(&FILE.replace("db", "pg")).1.workloads.remove(0);
    let pod = stored(&old.object["spec"]["template"]);
    let world = Earlier { pods: vec![pod.clone()], ..earlier() };
    let refusal = world.check_renamed(&new, |_| true).unwrap_err().to_string();
    assert!(refusal.contains("--remove-orphans"), "{refusal}");
    world.check_renamed(&new, |_| false).unwrap();
    world.check_renamed(&old, |_| true).unwrap();
    let world = Earlier { pods: vec![of_old_project(pod)], ..earlier() };
    let refusal = world.check_renamed(&old, |_| false).unwrap_err().to_string();
    assert!(refusal.contains("-p old -n old down"), "{refusal}");
    assert!(refusal.split('`').next().unwrap().contains("another path"), "{refusal}");
    world.check_renamed(&new, |_| true).unwrap();
}

#[test]
fn stopped_service_does_not_start_beside_its_successor() {
    let mut workload = project(FILE).1.workloads.remove(0).object;
    let successor = of_old_project(stored(&workload["spec"]["template"]));
    let world = Earlier { pods: vec![successor], ..earlier() };
    world.check_resumed(&stored(&workload)).unwrap();
    let patch = stopped::stop(&workload).unwrap();
    workload["metadata"]["annotations"] = patch["metadata"]["annotations"].clone();
    workload["spec"]["replicas"] = json!(0);
    let refusal = world.check_resumed(&stored(&workload)).unwrap_err().to_string();
    assert!(refusal.contains("-p old -n old stop db"), "{refusal}");
    earlier().check_resumed(&stored(&workload)).unwrap();
}

#[test]
fn renamed_volume_is_warned_of() {
    let (renamed, application) = project(&FILE.replace("v:", "w:"));
    let world = Earlier { claims: vec![bound_claim()], ..earlier() };
    assert!(world.hint(&renamed, &application.data[0], "app-w").unwrap().contains("name: app-v"));
}

#[test]
fn another_projects_volume_is_not_part_of_the_release() {
    let file = "services: {web: {image: a, volumes: ['v:/v']}}\nvolumes: {v: {name: common}}";
    let (file, mut application) = project(file);
    let mut theirs = application.shared.iter().find(|one| one["kind"] == VOLUME).unwrap().clone();
    theirs["metadata"]["labels"][PROJECT_LABEL] = "other".into();
    take_over(&mut application, &mut [stored(&theirs)]);
    let spec = spec_of(&file, &application, &[]);
    assert!(spec.shared.iter().all(|one| one["kind"] != VOLUME));
}
