use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::*;

const NOW: i64 = 1_000_000;

fn claim(name: &str, annotations: Value) -> PersistentVolumeClaim {
    let metadata =
        json!({"name": name, "namespace": "shop", "uid": name, "annotations": annotations});
    serde_json::from_value(json!({"metadata": metadata, "spec": {"volumeName": "pv"}})).unwrap()
}

fn backup(age: i64) -> volume_backup::Backup {
    let time = Time(Timestamp::from_second(NOW - age).unwrap());
    serde_json::from_value(json!({"id": "ab", "time": time, "series": "old"})).unwrap()
}

fn recorded(name: &str, age: i64, record: Record) -> PersistentVolumeClaim {
    let mut claim = claim(name, json!({SCHEDULE: "@every 1h"}));
    let last_success = Some(Time(Timestamp::from_second(NOW - age).unwrap()));
    let backups =
        if record.backups.is_empty() { vec![backup(age)] } else { record.backups.clone() };
    Record { uid: name.into(), volume: "pv".into(), last_success, backups, ..record }
        .store(&mut claim);
    claim
}

fn docker() -> Value {
    json!({"csi": {"driver": storage::PROVISIONER, "volumeHandle": "pv"}})
}

fn summary(claims: &[PersistentVolumeClaim], volume: Value, annotations: Value) -> Summary {
    let volume = json!({"metadata": {"name": "pv"}, "spec": volume});
    let volume: PersistentVolume = serde_json::from_value(volume).unwrap();
    let namespace = json!({"metadata": {"name": "shop", "annotations": annotations}});
    let namespace: Namespace = serde_json::from_value(namespace).unwrap();
    let now = Timestamp::from_second(NOW).unwrap();
    Summary::of(&assess(claims, [&volume], [&namespace], Record::copy_in, now))
}

#[test]
fn only_volumes_on_one_node_lack_a_replica() {
    let csi = |key: &str, values: &[&str]| {
        let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
        json!({
            "csi": {"driver": "other", "volumeHandle": "pv"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        })
    };
    let attributes = json!({"shared": "true", "option.device": ":/exports"});
    let shared = json!({"csi": {
        "driver": storage::DRIVER_VOLUME, "volumeHandle": "pv", "volumeAttributes": attributes,
    }});
    for (volume, expected) in [
        (docker(), 1),
        (json!({"hostPath": {"path": "/data"}}), 1),
        (csi("topology.hostpath.csi/node", &["n1"]), 1),
        (csi("kubernetes.io/hostname", &["n1", "n2"]), 0),
        (csi("topology.kubernetes.io/zone", &["a"]), 0),
        (json!({"nfs": {"server": "nas", "path": "/"}}), 0),
        (shared, 0),
    ] {
        let found = summary(&[claim("db", json!({}))], volume.clone(), json!({}));
        assert_eq!((found.total, found.unprotected_count), (1, expected), "{volume}");
    }
}

#[test]
fn claims_without_lasting_data_are_left_out() {
    let mut ephemeral = claim("scratch", json!({}));
    let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u"}]);
    ephemeral.metadata.owner_references = serde_json::from_value(owner).unwrap();
    let unbound = PersistentVolumeClaim { spec: None, ..claim("pending", json!({})) };
    let claims = [ephemeral, unbound];
    let found = summary(&claims, docker(), json!({}));
    assert_eq!(found, Summary::default());
    assert!(found.warnings().is_empty());
}

#[test]
fn the_schedule_off_accepts_the_risk() {
    let claims = [claim("cache", json!({})), claim("db", json!({SCHEDULE: "@daily"}))];
    assert_eq!(summary(&claims, docker(), json!({SCHEDULE: OFF})).unprotected, ["shop/db"]);
}

#[test]
fn backups_report_their_age_place_and_problems() {
    let in_s3 = Record { off_cluster: true, ..Record::default() };
    let claims = [
        recorded("good", 60, in_s3.clone()),
        recorded("late", 86_400, in_s3.clone()),
        recorded("local", 60, Record::default()),
        recorded("failed", 60, Record { error: Some("no space".into()), ..in_s3 }),
    ];
    let found = summary(&claims, docker(), json!({}));
    assert_eq!((found.backed_up, found.oldest_backup), (4, Some(NOW - 86_400)));
    let reasons: Vec<_> = found.problems.iter().map(|it| (it.pvc.as_str(), it.reason)).collect();
    assert_eq!(reasons, [("shop/failed", "Failed"), ("shop/late", "Overdue")]);
    let warnings = found.warnings();
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    assert!(warnings[0].contains("no space"), "{warnings:?}");
    assert!(warnings[2].contains("1 PVC are kept only on the cluster's machines"), "{warnings:?}");
}

#[test]
fn output_is_bounded() {
    let error = Some("\u{1b}\n".repeat(5_000));
    let failed = |n| {
        recorded(&format!("failed-{n}"), 60, Record { error: error.clone(), ..Record::default() })
    };
    let plain = |n| claim(&format!("plain-{n}"), json!({}));
    let claims: Vec<_> = (0..50).flat_map(|n: u32| [failed(n), plain(n)]).collect();
    let found = summary(&claims, docker(), json!({}));
    assert_eq!((found.problem_count, found.unprotected_count), (50, 50));
    let text = found.warnings().concat();
    assert!(text.len() < 7_000 && !text.contains(char::is_control), "{text:?}");
    assert!(text.contains("40 more PVCs") && text.contains("and 40 more)"), "{text}");
}

#[test]
fn a_stranded_claim_points_to_its_backup() {
    let at = |second: i64| Timestamp::from_second(second).unwrap();
    let saved = recorded("db", 23, Record::default());
    let record = Record::copy_in(&saved);
    let gone = stranded(&saved, &record, "n1", None, at(NOW)).unwrap();
    assert!(gone.contains("was deleted") && gone.contains("restore -n shop db --node"), "{gone}");
    assert!(gone.contains("join its machine again under that name; if that"), "{gone}");
    let down = stranded(&saved, &Record::default(), "n1", Some(&Node::default()), at(NOW));
    assert_eq!(down.unwrap(), "on node n1, which is not ready; it has no known backup");
    let ready =
        json!({"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let ready: Node = serde_json::from_value(ready).unwrap();
    assert_eq!(stranded(&saved, &record, "n1", Some(&ready), at(NOW)), None);
}

#[test]
fn a_new_series_on_the_same_volume_is_a_problem() {
    let backup = backup(0);
    let reasons = |before: &str, later: &[(&str, bool)]| {
        let mut record =
            Record { volume: before.into(), backups: vec![backup.clone()], ..Record::default() };
        for (series, is_requested) in later {
            record.note_series("pv", series, *is_requested);
            record
                .backups
                .insert(0, volume_backup::Backup { series: (*series).into(), ..backup.clone() });
        }
        let found = summary(&[recorded("db", 0, record)], docker(), json!({}));
        found.problems.iter().map(|finding| finding.reason).collect::<Vec<_>>()
    };
    assert!(reasons("pv", &[("old", false)]).is_empty());
    assert!(reasons("moved", &[("new", false)]).is_empty());
    assert_eq!(reasons("pv", &[("new", true), ("new", false)]), ["Recreated"]);
    assert!(reasons("pv", &[("new", false), ("new", true)]).is_empty());
}

#[test]
fn only_a_restorable_copy_of_the_present_volume_counts() {
    let mut empty_run = claim("empty-run", json!({SCHEDULE: "@daily"}));
    Record { uid: "empty-run".into(), last_success: Some(backup(1).time), ..Record::default() }
        .store(&mut empty_run);
    let lineage = Some(volume_backup::Lineage::starting_at("another volume"));
    let backups = vec![volume_backup::Backup { lineage, ..backup(1) }];
    let damaged = Record { verify_error: Some("bad pack".into()), ..Record::default() };
    let claims = [
        empty_run,
        claim("pin", json!({PINNED_PATH: "/srv"})),
        recorded("other", 1, Record { backups, ..Record::default() }),
        recorded("damaged", 1, damaged),
        recorded("unseen", 1, Record { check_error: Some("denied".into()), ..Record::default() }),
    ];
    let found = summary(&claims, docker(), json!({}));
    assert_eq!((found.backed_up, found.unprotected_count), (0, 5));
}

#[test]
fn changing_files_are_reported_unless_a_hook_restores_them() {
    let backups = vec![volume_backup::Backup { changed: Some(true), ..backup(1) }];
    let torn = Record { backups, ..Record::default() };
    let claims = [
        recorded("torn", 1, torn.clone()),
        recorded("dumped", 1, Record { has_restore_hook: true, ..torn }),
    ];
    assert_eq!(summary(&claims, docker(), json!({})).changed, ["shop/torn"]);
}
