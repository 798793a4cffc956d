use quorate_objects::storage;
use quorate_objects::volume_backup::SCHEDULE;
use serde_json::{Value, json};

use super::applications_test::{cluster, listed, meta};
use super::*;

#[test]
fn restic_is_missed_only_where_a_scheduled_backup_may_run() {
    let lacking = |schedule: &str, volume: Value| {
        let nodes = [("a", true), ("b", true), ("c", false)].map(|(name, is_missing)| {
            let kinds = [node::READY].into_iter().chain(is_missing.then_some(node::RESTIC_MISSING));
            let conditions = Vec::from_iter(kinds.map(|it| json!({"type": it, "status": "True"})));
            json!({"metadata": {"name": name}, "status": {"conditions": conditions}})
        });
        let mut claim = json!({"metadata": meta("db", 5), "spec": {"volumeName": "pv"}});
        claim["metadata"]["annotations"] = json!({SCHEDULE: schedule});
        let (nodes, claims, volumes) = (listed(nodes), listed([claim]), listed([volume]));
        let found = findings(&Observations { nodes, claims, volumes, ..cluster() });
        let found = found.into_iter().filter(|it| it.is(&codes::RESTIC_MISSING));
        found.map(|it| it.subject.name).collect::<String>()
    };
    let on = |name: &str| {
        let csi = json!({
            "driver": storage::PROVISIONER, "volumeHandle": "pv", "volumeAttributes": {"node": name},
        });
        json!({"metadata": {"name": "pv"}, "spec": {"csi": csi}})
    };
    assert_eq!(lacking("@daily", on("a")), "a");
    assert_eq!(lacking("@daily", on("c")), "");
    assert_eq!(lacking("off", on("a")), "");
    assert_eq!(lacking("@daily", json!({"metadata": {"name": "pv"}})), "ab");
}
