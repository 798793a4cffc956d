use std::time::Duration;

use quorate_registry::{NewPod, Registry, RegistryOptions};
use quorate_store::{MemoryStore, SharedStore};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::fixtures;
use crate::run::{Scheduler, SchedulerOptions};

/// A scheduler that is driven by hand, with the node "n1".
async fn scheduler() -> Scheduler {
    let store: SharedStore = MemoryStore::new();
    let registry = Registry::start(store, RegistryOptions::default(), CancellationToken::new());
    registry.wait_synced(Duration::from_secs(20)).await.unwrap();
    let options = SchedulerOptions::default();
    let mut cluster = ClusterCache::start(&registry, &options).await.unwrap();
    cluster.snapshot.set_node(&fixtures::as_node(&fixtures::node("n1", "8", "16Gi")));
    Scheduler::new(registry, 1, options, cluster)
}

/// Shows a pod to the scheduler, and returns the millicores that it then holds.
fn show(scheduler: &mut Scheduler, value: &Value) -> Option<i64> {
    let object = Some(Arc::new(Object::from_value(&kinds::POD, value.clone(), 1).unwrap()));
    let event = ObjectEvent { kind: EventKind::Modified, object, previous: None, revision: 1 };
    scheduler.cluster.observe(&event, &mut ClusterChanges::default());
    let placed = scheduler.cluster.snapshot.placed(&PodKey::of(&fixtures::as_pod(value)))?;
    Some(placed.class.needs().requests.cpu_millis)
}

#[tokio::test]
async fn status_changes_that_free_capacity_are_noticed() {
    let mut scheduler = scheduler().await;
    let version = |generation: i64, wanted: &str, held: &str, phase: &str| {
        let mut value = fixtures::pod("a", wanted, "1Mi");
        value["metadata"]["generation"] = json!(generation);
        value["spec"]["nodeName"] = json!("n1");
        let container = json!({"name": "c", "resources": {"requests": {"cpu": held}}});
        value["status"] = json!({"phase": phase, "containerStatuses": [container]});
        value
    };
    assert_eq!(show(&mut scheduler, &version(1, "2", "2", "Pending")), Some(2000));
    assert_eq!(show(&mut scheduler, &version(1, "2", "2", "Running")), Some(2000));
    assert_eq!(show(&mut scheduler, &version(2, "1", "2", "Running")), Some(2000));
    assert_eq!(show(&mut scheduler, &version(2, "1", "1", "Running")), Some(1000));
    assert_eq!(show(&mut scheduler, &version(2, "1", "1", "Succeeded")), None);
}

#[tokio::test]
async fn late_placement_messages_leave_a_queued_pod_alone() {
    let mut scheduler = scheduler().await;
    let value = fixtures::pod("a", "1", "1Mi");
    let ask = |scheduler: &mut Scheduler| {
        let (answer, mut answered) = oneshot::channel();
        let new = NewPod { pod: Arc::new(fixtures::as_pod(&value)), answer };
        scheduler.place_new(new, &mut mpsc::channel(1).1);
        answered.try_recv().ok()
    };
    let placement = ask(&mut scheduler).unwrap();
    // The follower has given up and stored the pod unbound, and its binding is in flight.
    show(&mut scheduler, &value);
    let (key, waiting) = scheduler.cluster.queue.pop().unwrap();
    let _attempt = scheduler.attempt(key, waiting);
    placement.written.send(false).unwrap();
    let outcome = scheduler.assumed_pods.next().await.unwrap();
    scheduler.take_written(outcome);
    assert_eq!(scheduler.cluster.snapshot.pod_count(), 1);
    assert!(ask(&mut scheduler).is_none());
}
