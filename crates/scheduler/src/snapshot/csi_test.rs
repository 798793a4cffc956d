use k8s_openapi::api::core::v1::Pod;
use quorate_objects::storage::SELECTED_NODE;
use serde_json::{Value, json};

use crate::decide::{Policy, decide};
use crate::fixtures::{self, as_pod, on, outcome, pod, read, with_claims};
use crate::snapshot::ClusterSnapshot;

const DRIVER: &str = "disk.example.com";
const HOST: &str = "kubernetes.io/hostname";

fn register(snapshot: &mut ClusterSnapshot, name: &str, limit: Option<i32>) {
    let driver = json!({"name": DRIVER, "nodeID": name, "allocatable": {"count": limit}});
    snapshot.claims.csi.set_node(name, Some(&read(&json!({"spec": {"drivers": [driver]}}))));
}

fn set_claim(snapshot: &mut ClusterSnapshot, name: &str, selected: Option<&str>) {
    let annotations = selected.map(|node| json!({(SELECTED_NODE): node}));
    snapshot.claims.set_claim(&read(&json!({
        "metadata": {"namespace": "default", "name": name, "annotations": annotations},
        "spec": {"storageClassName": "c", "resources": {"requests": {"storage": "2Gi"}}},
    })));
}

/// Nodes with the driver, its class, and the unbound PVCs `a` and `b`.
fn cluster(nodes: &[&str], topologies: Value) -> ClusterSnapshot {
    let mut snapshot = fixtures::cluster(nodes, &[]);
    for name in nodes {
        register(&mut snapshot, name, None);
    }
    let class = json!({"metadata": {"name": "c"}, "provisioner": DRIVER,
        "volumeBindingMode": "WaitForFirstConsumer", "allowedTopologies": topologies});
    snapshot.claims.set_class("c", Some(read(&class)));
    set_claim(&mut snapshot, "a", None);
    set_claim(&mut snapshot, "b", None);
    snapshot
}

fn with_claim(name: &str, claim: &str) -> Pod {
    as_pod(&with_claims(name, &[claim]))
}

#[test]
fn node_needs_the_driver() {
    let mut inline = pod("p", "1", "0");
    inline["spec"]["volumes"] = json!([{"name": "v", "csi": {"driver": DRIVER}}]);
    for object in [with_claim("p", "a"), as_pod(&inline)] {
        let mut snapshot = cluster(&["n1", "n2"], Value::Null);
        snapshot.claims.csi.set_node("n1", None);
        assert_eq!(outcome(&mut snapshot, &object), "n2");
        // A provisioner counts as a CSI driver only while some CSINode lists it.
        register(&mut snapshot, "gone", None);
        snapshot.claims.csi.set_node("n2", None);
        let why = outcome(&mut snapshot, &object);
        assert!(why.contains("2 node(s) did not have the CSI driver"), "{why}");
    }
}

#[test]
fn volume_limit_counts_each_volume_once() {
    let mut snapshot = cluster(&["n1"], Value::Null);
    register(&mut snapshot, "n1", Some(1));
    snapshot.set_pod(&as_pod(&on("n1", with_claims("first", &["a"]))));
    assert_eq!(outcome(&mut snapshot, &with_claim("same", "a")), "n1");
    let mut other = with_claim("other", "b");
    assert!(outcome(&mut snapshot, &other).contains("exceed max volume count"));
    other.spec.as_mut().expect("a spec").priority = Some(10);
    let preemption = decide(&mut snapshot, &Policy::default(), &other).preemption;
    assert_eq!(preemption.expect("a preemption").victims[0].name, "first");
}

#[test]
fn allowed_topologies_restrict_new_volumes() {
    for name in ["n1", "n2"] {
        let terms = json!([{"matchLabelExpressions": [{"key": HOST, "values": [name]}]}]);
        assert_eq!(outcome(&mut cluster(&["n1", "n2"], terms), &with_claim("p", "a")), name);
    }
}

#[test]
fn published_capacity_restricts_new_volumes() {
    let mut snapshot = cluster(&["n1", "n2"], Value::Null);
    let object = with_claim("p", "a");
    snapshot
        .claims
        .csi
        .set_driver(DRIVER, Some(&read(&json!({"spec": {"storageCapacity": true}}))));
    assert!(outcome(&mut snapshot, &object).contains("2 node(s) did not have enough free storage"));
    for (name, maximum) in [("n1", "1Gi"), ("n2", "2Gi")] {
        let capacity = read(&json!({"storageClassName": "c", "capacity": "9Gi",
            "maximumVolumeSize": maximum, "nodeTopology": {"matchLabels": {(HOST): name}}}));
        snapshot.claims.csi.set_capacity("kube-system", name, Some(&capacity));
    }
    assert_eq!(outcome(&mut snapshot, &object), "n2");
    // The new volume itself uses up the capacity.
    set_claim(&mut snapshot, "a", Some("n2"));
    snapshot.claims.csi.set_capacity("kube-system", "n2", None);
    assert_eq!(outcome(&mut snapshot, &object), "n2");
}

#[test]
fn rejected_nodes_are_tried_last() {
    let mut snapshot = cluster(&["n1", "n2"], Value::Null);
    let object = with_claim("p", "a");
    let mut tried = Vec::new();
    for _ in 0..2 {
        let node = outcome(&mut snapshot, &object);
        set_claim(&mut snapshot, "a", Some(&node));
        set_claim(&mut snapshot, "a", None);
        tried.push(node);
    }
    assert_ne!(tried[0], tried[1]);
    assert!(outcome(&mut snapshot, &object).contains("2 node(s) were rejected"));
    let class = snapshot.class_of(&object);
    snapshot.claims.retry_rejected(class.needs());
    assert_eq!(outcome(&mut snapshot, &object), tried[0]);
}
