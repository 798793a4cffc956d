use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::*;
use crate::decide::{Policy, decide};
use crate::fixtures::{self, as_pod, cluster, on, outcome, read};
use crate::reason::Filter;
use crate::snapshot::ClusterSnapshot;

const HOST: &str = "kubernetes.io/hostname";

fn choose(snapshot: &mut ClusterSnapshot, object: &Pod, node: &str) -> Vec<ClaimBinding> {
    let class = snapshot.class_of(object);
    snapshot.choose(&PodKey::of(object), &class, node)
}

#[test]
fn pvc_pins_pod_to_volume_node() {
    let mut snapshot = cluster(&["n1", "n2"], &[]);
    let class = storage_class(storage::PROVISIONER, "WaitForFirstConsumer");
    snapshot.claims.set_class("c", Some(read(&class)));
    let object = with_claims("p", &["data"]);
    assert_eq!(
        outcome(&mut snapshot, &object),
        "0/2 nodes are available: 2 persistentvolumeclaim \"data\" not found."
    );
    let claim = |node: Option<&str>, volume: Option<&str>| {
        let annotations = node.map(|node| json!({(SELECTED_NODE): node}));
        read(&json!({
            "metadata": {"namespace": "default", "name": "data", "annotations": annotations},
            "spec": {"volumeName": volume, "storageClassName": "c"},
        }))
    };
    snapshot.claims.set_claim(&claim(None, None));
    // The assumed node applies first, then the annotation from the watch cache.
    let told = choose(&mut snapshot, &object, "n2");
    assert_eq!(told, [ClaimBinding { claim: "data".to_owned(), volume: None }]);
    assert_eq!(outcome(&mut snapshot, &object), "n2");
    snapshot.claims.set_claim(&claim(Some("n1"), None));
    assert_eq!(outcome(&mut snapshot, &object), "n1");
    snapshot.claims.set_volume(&read(&volume("v", "n2")));
    snapshot.claims.set_claim(&claim(None, Some("v")));
    assert_eq!(outcome(&mut snapshot, &object), "n2");
    snapshot.remove_node("n2");
    assert_eq!(
        outcome(&mut snapshot, &object),
        "0/1 nodes are available: 1 node(s) had volume node affinity conflict."
    );
}

/// Schedules a pod with one PVC on a one-node cluster. Returns the node name or the failure
/// message.
fn about_claims(objects: &[Value]) -> (ClusterSnapshot, String) {
    let mut snapshot = cluster(&["n1"], &[]);
    for object in objects {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        match object["kind"].as_str() {
            Some("StorageClass") => snapshot.claims.set_class(name, Some(read(object))),
            Some("PersistentVolume") => {
                snapshot.claims.set_volume(&read(object));
            }
            _ => snapshot.claims.set_claim(&read(object)),
        }
    }
    let words = outcome(&mut snapshot, &with_claims("p", &["data"]));
    (snapshot, words)
}

fn with_claims(name: &str, claims: &[&str]) -> Pod {
    as_pod(&fixtures::with_claims(name, claims))
}

fn claim_of_class(class: &Value, mode: &str) -> Value {
    json!({"metadata": {"namespace": "default", "name": "data"},
        "spec": {"accessModes": [mode], "storageClassName": class}})
}

fn storage_class(provisioner: &str, mode: &str) -> Value {
    json!({"kind": "StorageClass", "metadata": {"name": "c"}, "provisioner": provisioner,
        "volumeBindingMode": mode})
}

/// A static PV that is pinned to `host`.
fn volume(name: &str, host: &str) -> Value {
    json!({"kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "c",
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
            {"key": HOST, "operator": "In", "values": [host]}]}]}}}})
}

#[test]
fn unprovisionable_pvc_keeps_pod_pending() {
    let ours = storage_class(storage::PROVISIONER, "WaitForFirstConsumer");
    let once = "ReadWriteOnce";
    let cases = [
        (vec![claim_of_class(&json!("c"), once)], "storageclass.storage.k8s.io \"c\" not found"),
        (vec![claim_of_class(&Value::Null, once)], "unbound immediate PersistentVolumeClaims"),
        (
            vec![storage_class("p", "Immediate"), claim_of_class(&json!("c"), once)],
            "unbound immediate PersistentVolumeClaims",
        ),
        (vec![ours.clone(), claim_of_class(&json!("c"), "ReadWriteMany")], "use ReadWriteOnce"),
    ];
    for (objects, says) in cases {
        let (_, words) = about_claims(&objects);
        assert!(words.contains(says), "{words}");
    }
    assert_eq!(about_claims(&[ours, claim_of_class(&json!("c"), once)]).1, "n1");
}

#[test]
fn static_pvc_needs_free_pv_on_node() {
    let class = storage_class(storage::NO_PROVISIONER, "WaitForFirstConsumer");
    let claim = claim_of_class(&json!("c"), "ReadWriteOnce");
    let none = "didn't find available persistent volumes to bind";
    assert!(about_claims(&[class.clone(), claim.clone()]).1.contains(none));
    assert!(about_claims(&[class.clone(), claim.clone(), volume("v", "n2")]).1.contains(none));
    assert_eq!(about_claims(&[class, claim, volume("v", "n1")]).1, "n1");
}

/// Two nodes with one static PV each (`v1` and `v2`), and PVCs without a provisioner.
fn with_volumes(claims: &[&str]) -> ClusterSnapshot {
    let mut snapshot = cluster(&["n1", "n2"], &[]);
    let class = storage_class(storage::NO_PROVISIONER, "WaitForFirstConsumer");
    snapshot.claims.set_class("c", Some(read(&class)));
    for (name, host) in [("v1", "n1"), ("v2", "n2")] {
        snapshot.claims.set_volume(&read(&volume(name, host)));
    }
    for name in claims {
        snapshot.claims.set_claim(&read(&claim_called(name)));
    }
    snapshot
}

fn claim_called(name: &str) -> Value {
    let mut claim = claim_of_class(&json!("c"), "ReadWriteOnce");
    claim["metadata"]["name"] = json!(name);
    claim
}

fn node_for(snapshot: &mut ClusterSnapshot, object: &Pod) -> Option<String> {
    decide(snapshot, &Policy::default(), object).node().map(str::to_owned)
}

#[test]
fn pv_is_reserved_for_one_pvc() {
    let mut snapshot = with_volumes(&["a", "b", "c"]);
    let [a, b, c] = ["a", "b", "c"].map(|name| with_claims(name, &[name]));
    let mut volumes = Vec::new();
    for object in [&a, &b] {
        let node = node_for(&mut snapshot, object).expect("a volume is free");
        let told = choose(&mut snapshot, object, &node);
        volumes.extend(told.into_iter().filter_map(|choice| choice.volume));
        assert_eq!(node_for(&mut snapshot, object), Some(node), "and it stays its own");
    }
    volumes.sort();
    assert_eq!(volumes, ["v1", "v2"]);
    assert_eq!(node_for(&mut snapshot, &c), None);
    // A failed write releases the reserved PV.
    snapshot.claims.forget(&PodKey::of(&a));
    assert!(node_for(&mut snapshot, &c).is_some());
}

#[test]
fn two_pvcs_need_two_distinct_pvs() {
    let mut snapshot = with_volumes(&["a", "b"]);
    let both = with_claims("p", &["a", "b", "a"]);
    assert_eq!(node_for(&mut snapshot, &both), None);
    snapshot.claims.set_volume(&read(&volume("v3", "n2")));
    assert_eq!(node_for(&mut snapshot, &both).as_deref(), Some("n2"));
    let told = choose(&mut snapshot, &both, "n2");
    let mut volumes: Vec<_> = told.into_iter().filter_map(|choice| choice.volume).collect();
    volumes.sort();
    assert_eq!(volumes, ["v2", "v3"]);
}

/// The PVC's selected node no longer has a PV for it.
#[test]
fn stale_selected_node_is_replaced() {
    let mut snapshot = with_volumes(&[]);
    let mut claim = claim_called("a");
    claim["metadata"]["annotations"] = json!({(SELECTED_NODE): "n1"});
    snapshot.claims.set_claim(&read(&claim));
    snapshot.claims.remove_volume("v1");
    let object = with_claims("p", &["a"]);
    assert_eq!(node_for(&mut snapshot, &object).as_deref(), Some("n2"));
    let told = choose(&mut snapshot, &object, "n2");
    assert_eq!(told, [ClaimBinding { claim: "a".to_owned(), volume: Some("v2".to_owned()) }]);
    // Once a PV's `claimRef` names the PVC, other free PVs are ignored.
    snapshot.claims.forget(&PodKey::of(&object));
    let mut own = volume("v2", "n2");
    own["spec"]["claimRef"] = json!({"namespace": "default", "name": "a"});
    snapshot.claims.set_volume(&read(&own));
    snapshot.claims.set_volume(&read(&volume("v1", "n1")));
    assert_eq!(node_for(&mut snapshot, &object).as_deref(), Some("n2"));
}

#[test]
fn read_write_once_pod_is_exclusive() {
    let class = storage_class(storage::PROVISIONER, "WaitForFirstConsumer");
    let claim = claim_of_class(&json!("c"), "ReadWriteOncePod");
    let (mut snapshot, words) = about_claims(&[class, claim]);
    assert_eq!(words, "n1");
    let first = as_pod(&on("n1", fixtures::with_claims("first", &["data"])));
    snapshot.set_pod(&first);
    let second = with_claims("second", &["data"]);
    let why = outcome(&mut snapshot, &second);
    assert!(why.contains("ReadWriteOncePod"), "{why}");
    let freed = snapshot.remove_pod(&PodKey::of(&first));
    assert!(freed.meets([Filter::VolumeBinding].into()), "its end wakes the second");
    assert_eq!(decide(&mut snapshot, &Policy::default(), &second).node(), Some("n1"));
}
