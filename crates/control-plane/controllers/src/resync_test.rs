//! Resync tests: check which pods each controller enqueues in its periodic resync.

use std::time::Duration;

use quorate_objects::kinds;
use serde_json::{Value, json};

use crate::fake::{self, Cluster};
use crate::framework::Controller;
use crate::nodes::{PodCollector, TaintEviction};
use crate::storage::EphemeralClaims;

fn pod(name: &str, node: &str) -> Value {
    let spec = json!({"nodeName": node, "containers": [{"name": "main", "image": "app:1"}]});
    fake::manifest(&kinds::POD, name, json!({"spec": spec}))
}

fn all(controller: &impl Controller) -> Vec<String> {
    let mut names: Vec<_> = controller.all_keys().into_iter().map(|key| key.name).collect();
    names.sort();
    names
}

#[tokio::test]
async fn resync_enqueues_only_pods_needing_work() {
    let cluster = Cluster::new(0).await;
    // Nodes without agents, so that nothing changes by itself.
    cluster.create(fake::node("here")).await;
    let mut tainted = fake::node("tainted");
    tainted["spec"]["taints"] = json!([{"key": "example.com/out", "effect": "NoExecute"},
                                       {"key": "example.com/full", "effect": "NoSchedule"}]);
    cluster.create(tainted).await;
    let mut full = fake::node("full");
    full["spec"]["taints"] = json!([{"key": "example.com/full", "effect": "NoSchedule"}]);
    cluster.create(full).await;
    for (name, node) in
        [("a", "here"), ("leaves", "here"), ("lost", "gone"), ("out", "tainted"), ("b", "full")]
    {
        cluster.create(pod(name, node)).await;
    }
    let mut waits = pod("waits", "");
    waits["spec"]["volumes"] = json!([{"name": "scratch", "ephemeral": {
        "volumeClaimTemplate": {"spec": {"accessModes": ["ReadWriteOnce"],
                                         "resources": {"requests": {"storage": "1Gi"}}}}}}]);
    cluster.create(waits).await;
    // The word "ephemeral" in a label must not count as an ephemeral volume.
    let mut named = pod("named", "here");
    named["metadata"]["labels"] = json!({"kind": "ephemeral"});
    cluster.create(named).await;
    cluster.remove(&kinds::POD, "leaves").await;

    let context = || cluster.context();
    let collector = PodCollector::new(context(), Duration::from_secs(60), Duration::from_secs(60));
    assert_eq!(all(&collector), ["leaves", "lost"]);
    assert_eq!(all(&TaintEviction::new(context(), Some(300))), ["out"]);
    assert_eq!(all(&EphemeralClaims { context: context() }), ["waits"]);
}

#[tokio::test]
async fn missing_node_grace_resets_when_node_returns() {
    let cluster = Cluster::new(0).await;
    cluster.create(pod("a", "late")).await;
    let grace = Duration::from_millis(200);
    let collector = PodCollector::new(cluster.context(), Duration::from_secs(60), grace);
    let key = collector.all_keys().remove(0);
    collector.reconcile(&key).await.unwrap();
    cluster.create(fake::node("late")).await;
    // The collector learns of the new node from a resync only, without a watch event.
    assert_eq!(all(&collector), Vec::<String>::new());
    cluster.remove(&kinds::NODE, "late").await;
    tokio::time::sleep(grace).await;
    collector.reconcile(&key).await.unwrap();
    cluster.settle().await;
    assert!(cluster.get(&kinds::POD, "a").is_some(), "it is missing since just now");
}
