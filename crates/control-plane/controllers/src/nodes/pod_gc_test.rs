use serde_json::json;

use super::*;
use crate::fake::{Cluster, bare_pod};

#[test]
fn unreachable_time_uses_monotonic_clock() {
    let (silence, start) = (UnreachableSince::default(), Instant::now());
    let seconds = |seconds| start + Duration::from_secs(seconds);
    let long_ago: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    assert_eq!(
        silence.of("n1", long_ago, seconds(0)),
        Duration::ZERO,
        "whatever the condition says"
    );
    assert_eq!(silence.of("n1", long_ago, seconds(90)), Duration::from_secs(90));
    assert_eq!(silence.of("n2", long_ago, seconds(90)), Duration::ZERO, "each node has its own");
    // The node recovered in between, so this is a new outage.
    let again: Timestamp = "2026-01-01T01:00:00Z".parse().unwrap();
    assert_eq!(silence.of("n1", again, seconds(100)), Duration::ZERO);
    assert_eq!(silence.of("n1", again, seconds(130)), Duration::from_secs(30));
}

#[tokio::test]
async fn keeps_newest_terminated_pods() {
    let cluster = Cluster::new(0).await;
    let mut collector = PodCollector::new(cluster.context(), Duration::MAX, Duration::MAX);
    collector.ended_kept = 2;
    for (name, phase) in [("a", "Running"), ("b", "Failed"), ("c", "Succeeded"), ("d", "Failed")] {
        assert!(collector.all_keys().is_empty(), "no more than may stay");
        cluster.create(bare_pod(name, "i")).await;
        cluster.set_status(&kinds::POD, name, "phase", json!(phase)).await;
    }
    cluster.resync(&collector).await;
    let left = cluster.list(&kinds::POD);
    let left: Vec<_> = left.iter().map(|pod| &pod["metadata"]["name"]).collect();
    assert_eq!(left, ["a", "c", "d"]);
    assert!(collector.all_keys().is_empty());
}

#[tokio::test]
async fn forgets_deleted_nodes_without_pods() {
    let cluster = Cluster::new(0).await;
    let collector = PodCollector::new(cluster.context(), Duration::MAX, Duration::MAX);
    let spec = json!({"nodeName": "used", "containers": [{"name": "c", "image": "i"}]});
    cluster.add(&kinds::POD, "a", json!({"spec": spec})).await;
    for node in ["used", "empty"] {
        collector.missing.lock().insert(node.to_owned(), Instant::now());
        collector.silent.of(node, Timestamp::UNIX_EPOCH, Instant::now());
    }
    assert_eq!(collector.all_keys().len(), 1);
    assert_eq!(collector.missing.lock().keys().cloned().collect::<Vec<_>>(), ["used"]);
    assert!(collector.silent.0.lock().is_empty());
}
