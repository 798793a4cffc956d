use std::collections::BTreeMap;

use quorate_objects::node::{self, UNREACHABLE};
use serde_json::{Value, json};

use super::*;
use crate::fake::{Cluster, bare_pod, deployment, job, stateful_set};
use crate::manager::ControllerManager;

const NOW: i64 = 1_000_000;

/// Seconds left for a pod without tolerations, `passed` seconds after the taint was added.
fn left(key: &str, effect: &str, passed: i64, verdict: Option<Option<i64>>) -> Option<u64> {
    let added = Timestamp::from_second(NOW - passed).unwrap().to_string();
    let taint = json!({"key": key, "effect": effect, "timeAdded": added});
    let taints = [serde_json::from_value::<Taint>(taint).unwrap()];
    let covered = verdict.map(|seconds| (&taints[0], seconds));
    let now = Timestamp::from_second(NOW).unwrap();
    stays(&Pod::default(), &taints, covered, now).map(|left| left.as_secs())
}

#[test]
fn eviction_delay_starts_at_taint_time() {
    assert_eq!(left(UNREACHABLE, "NoExecute", 10, Some(Some(300))), Some(290));
    assert_eq!(left(UNREACHABLE, "NoExecute", 301, Some(Some(300))), Some(0));
    assert_eq!(left(UNREACHABLE, "NoExecute", 1_000, Some(None)), None);
    assert_eq!(left(node::OUT_OF_SERVICE, "NoExecute", 0, None), Some(0));
    assert_eq!(left("gpu", "NoSchedule", 0, None), None);
}

#[test]
fn clock_rollback_does_not_delay_eviction() {
    assert_eq!(left(UNREACHABLE, "NoExecute", -3600, Some(Some(0))), Some(0));
    assert_eq!(left(UNREACHABLE, "NoExecute", -3600, Some(Some(300))), Some(300));
}

#[tokio::test]
async fn pod_is_pinned_only_if_no_node_of_a_large_cluster_suits() {
    let cluster = Cluster::new(0).await;
    for number in 10..50 {
        cluster.create(crate::fake::node(&format!("n{number}"))).await;
    }
    let context = cluster.context();
    let is_pinned = |wanted: &str| {
        let spec = json!({"containers": [], "nodeName": "n10",
            "nodeSelector": {"kubernetes.io/hostname": wanted}});
        let object: Pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        matches!(mobility::of(&context, &object), Mobility::Pinned(_))
    };
    assert_eq!(["n10", "n11", "n49", "none"].map(is_pinned), [true, false, false, true]);
}

/// Runs the workloads on n1, and then adds n2.
async fn cluster_with(workloads: Vec<Value>, pods: usize) -> (Cluster, ControllerManager) {
    let cluster = Cluster::new(1).await;
    let leader = cluster.lead();
    for workload in workloads {
        cluster.create(workload).await;
    }
    cluster.until("all pods are ready", |c| c.ready() == pods).await;
    cluster.add_node("n2").await;
    (cluster, leader)
}

/// The verdicts on the pods of n1, by the label `app`.
fn verdicts(cluster: &Cluster) -> BTreeMap<String, String> {
    let pods = cluster.active().into_iter().filter(|one| pod::node_name(one) == Some("n1"));
    pods.filter_map(|one| {
        let reason = pod::condition_reason(&one, pod::NODE_UNAVAILABLE)?.to_owned();
        Some((one.metadata.labels.as_ref()?["app"].clone(), reason))
    })
    .collect()
}

fn names(cluster: &Cluster) -> Vec<Option<String>> {
    cluster.active().iter().map(|one| one.metadata.name.clone()).collect()
}

fn with(name: &str, change: impl FnOnce(&mut Value)) -> Value {
    let mut object = deployment(name, 1, "slow");
    change(&mut object["spec"]);
    object
}

/// A Deployment with this field in its pods' spec.
fn with_field(name: &str, field: &str, value: Value) -> Value {
    with(name, |spec| spec["template"]["spec"][field] = value)
}

fn mount_host_path(spec: &mut Value, path: &str, read_only: bool) {
    let spec = &mut spec["template"]["spec"];
    spec["volumes"] = json!([{"name": "v", "hostPath": {"path": path}}]);
    spec["containers"][0]["volumeMounts"] =
        json!([{"name": "v", "mountPath": "/v", "readOnly": read_only}]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_outage_deletes_no_pods() {
    let compose = |path| {
        move |spec: &mut Value| {
            mount_host_path(spec, path, false);
            spec["template"]["metadata"]["labels"]["compose.quorate.dev/project"] = json!("p");
        }
    };
    let expected = [
        (with("web", |_| ()), "Replacing"),
        (with("reader", |spec| mount_host_path(spec, "/srv", true)), "Replacing"),
        (with("writer", |spec| mount_host_path(spec, "/srv", false)), "Waiting"),
        (with("once", |spec| spec["strategy"] = json!({"type": "Recreate"})), "Waiting"),
        (bare_pod("bare", "slow"), "Waiting"),
        (job("job", "slow", &json!({})), "Waiting"),
        (with("socket", compose("/var/run/docker.sock")), "Waiting"),
        (with("compose", compose("/srv/db")), "Pinned"),
        (stateful_set("db", 1, "slow"), "Pinned"),
        (with_field("named", "nodeName", json!("n1")), "Pinned"),
        (with_field("chosen", "nodeSelector", json!({HOSTNAME: "n1"})), "Pinned"),
    ];
    let workloads = expected.iter().map(|(object, _)| object.clone()).collect();
    let (cluster, leader) = cluster_with(workloads, expected.len()).await;
    let app = |object: &Value| object["metadata"]["name"].as_str().unwrap().to_owned();
    let expected =
        BTreeMap::from(expected.map(|(object, reason)| (app(&object), reason.to_owned())));
    let before = names(&cluster);
    cluster.broken.lock().insert("slow".into());
    cluster.silence(&["n1"], true);
    cluster.until("every pod has its verdict", |c| verdicts(c) == expected).await;
    cluster.until("two replacements exist", |c| c.active().len() == before.len() + 2).await;
    assert_eq!(cluster.ready(), 0);

    // A new leader removes the conditions that the previous leader set.
    leader.stop().await.unwrap();
    cluster.silence(&["n1"], false);
    cluster.store.set_term(cluster.term() + 1);
    let leader = cluster.lead();
    let restored = |c: &Cluster| names(c) == before && c.ready() == before.len();
    cluster.until("only the old pods remain, and are ready", restored).await;
    assert!(verdicts(&cluster).is_empty());
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_replaces_pods_and_reports_blocked_ones() {
    let term = json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "other"}}});
    let anti = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
    let crowded = with_field("crowded", "affinity", json!({"podAntiAffinity": anti}));
    let (cluster, leader) = cluster_with(vec![with("web", |_| ()), crowded], 2).await;
    cluster.create(with_field("other", "nodeName", json!("n2"))).await;
    cluster.until("n2 is occupied", |c| c.ready() == 3).await;
    let ready = cluster.condition(&kinds::NODE, "n1", "Ready");
    let stopping =
        json!({"type": node::RUNTIME_READY, "status": "False", "reason": node::SHUTDOWN});
    cluster.set_status(&kinds::NODE, "n1", "conditions", json!([ready, stopping])).await;
    let blocked = BTreeMap::from([("crowded".to_owned(), pod::REPLACEMENT_BLOCKED.to_owned())]);
    cluster.until("web has moved", |c| verdicts(c) == blocked && c.ready() == 3).await;
    leader.stop().await.unwrap();
}
