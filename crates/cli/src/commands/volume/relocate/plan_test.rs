#![allow(clippy::unwrap_used)]

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn ready_node(name: &str) -> Node {
    let mut node = typed(json!({
        "metadata": {"name": name, "labels": {HOSTNAME: name}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {"cpu": "1"}},
    }));
    node_features::declare(&mut node, &Feature::ALL);
    node
}

/// Nodes n1 and n2, and these local PVCs on n1.
fn survey(names: &[&str]) -> Survey {
    let class = typed(json!({"metadata": {"name": "local"}, "provisioner": storage::PROVISIONER}));
    let mut survey =
        Survey { nodes: vec![ready_node("n1"), ready_node("n2")], ..Survey::default() };
    for name in names {
        let claim = typed(json!({
            "metadata": {"name": name, "uid": name},
            "spec": {"volumeName": format!("pvc-{name}"), "storageClassName": "local"},
        }));
        survey.volumes.push(storage::provision(&claim, &class, "n1"));
        survey.claims.push(claim);
    }
    survey.classes.push(class);
    survey
}

fn pod_of(owner: &str, claims: &[&str], mut spec: Value) -> Pod {
    let volume = |name: &&str| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    spec["volumes"] = claims.iter().map(volume).collect();
    let owner = json!({"apiVersion": "v1", "kind": owner, "name": "o", "uid": "o",
        "controller": !owner.is_empty()});
    typed(json!({"metadata": {"name": "p", "labels": {"app": "db"}, "ownerReferences": [owner]},
        "spec": spec}))
}

fn plan(survey: &Survey, names: &[&str], target: &str) -> Result<usize, String> {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    survey.plan(&names, target).map(|sources| sources.len())
}

#[test]
fn pvcs_of_one_pod_move_together() {
    let mut survey = survey(&["a", "b", "c", "other"]);
    let spec = json!({"containers": [], "nodeName": "n1"});
    survey.pods.push(pod_of("ReplicaSet", &["b", "c"], spec.clone()));
    survey.pods.push(pod_of("ReplicaSet", &["a", "b"], spec));
    assert!(plan(&survey, &["a"], "n2").unwrap_err().contains("volume move a b c --to n2"));
    assert_eq!(plan(&survey, &["a", "b", "c"], "n2"), Ok(3));
    assert_eq!(plan(&survey, &["a"], "n1"), Ok(0), "it is there already");
}

#[test]
fn stopped_stateful_set_keeps_its_pvcs_together() {
    let mut survey = survey(&["data-db-0", "wal-db-0", "data-db-1"]);
    survey.stateful_sets.push(typed(json!({"metadata": {"name": "db"}, "spec": {
        "selector": {}, "template": {},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}}, {"metadata": {"name": "wal"}}],
    }})));
    let refused = plan(&survey, &["data-db-0"], "n2").unwrap_err();
    assert!(refused.contains("move data-db-0 wal-db-0 --to"), "{refused}");
}

#[test]
fn refuses_pods_that_would_not_come_back() {
    let anti = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}},
    ]}});
    let large = json!([{"name": "c", "resources": {"requests": {"cpu": "2"}}}]);
    for (owner, spec, says) in [
        ("", json!({"containers": []}), "nothing would create it"),
        ("Job", json!({"containers": []}), "wait until it has ended"),
        ("ReplicaSet", json!({"containers": [], "nodeSelector": {HOSTNAME: "n1"}}), "nodeSelector"),
        ("ReplicaSet", json!({"containers": [], "affinity": anti}), "anti-affinity"),
        ("ReplicaSet", json!({"containers": large}), "lacks the CPU"),
    ] {
        let mut survey = survey(&["a"]);
        let neighbour = pod_of("ReplicaSet", &[], json!({"containers": [], "nodeName": "n2"}));
        survey.pods = vec![pod_of(owner, &["a"], spec), neighbour];
        let refused = plan(&survey, &["a"], "n2").unwrap_err();
        assert!(refused.contains(says), "{refused}");
    }
}

#[test]
fn needs_a_class_of_local_volumes() {
    let mut survey = survey(&["a"]);
    survey.classes[0].parameters = typed(json!({"option.device": "/x"}));
    assert!(plan(&survey, &["a"], "n2").unwrap_err().contains("StorageClass \"local\""));
    survey.classes.clear();
    assert!(plan(&survey, &["a"], "n2").unwrap_err().contains("StorageClass \"local\""));
}

#[test]
fn refuses_what_is_no_local_volume() {
    let mut survey = survey(&["pin", "device"]);
    survey.claims[0].metadata.annotations = typed(json!({PIN_ANNOTATION: "/srv/data"}));
    let class = json!({"provisioner": storage::PROVISIONER, "parameters": {"option.device": "/x"}});
    survey.volumes[1] = storage::provision(&survey.claims[1], &typed(class), "n1");
    for (name, says) in [("pin", "/srv/data"), ("device", "only volumes"), ("none", "not exist")] {
        let refused = plan(&survey, &[name], "n2").unwrap_err();
        assert!(refused.contains(says), "{refused}");
    }
    survey.nodes[1].status.as_mut().unwrap().declared_features = None;
    assert!(plan(&survey, &["pin"], "n2").unwrap_err().contains("upgrade it"));
}
