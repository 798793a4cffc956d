#![allow(clippy::unwrap_used)]

use quorate_store::{MemoryStore, Store as _};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{Registry, RegistryOptions};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

async fn registry() -> (Arc<MemoryStore>, Registry) {
    let store = MemoryStore::new();
    let shared = Arc::clone(&store) as quorate_store::SharedStore;
    let registry = Registry::start(shared, RegistryOptions::default(), CancellationToken::new());
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    registry.ensure_system_objects(Some(1)).await.unwrap();
    (store, registry)
}

fn pod(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"},
        "spec": {"containers": [{"name": "c", "image": "i:1"}]},
    })
}

/// Creates a pod while a fake scheduler in `term` places it on "n1". Returns the pod's node and the
/// outcome reported to the scheduler.
async fn create(registry: &Registry, name: &str, term: Term) -> (Option<String>, Option<bool>) {
    let mut new_pods = registry.place_new_pods();
    let decide = async {
        let NewPod { pod, answer } = new_pods.recv().await.unwrap();
        assert_eq!(pod.metadata.name.as_deref(), Some(name));
        let (written, told) = oneshot::channel();
        assert!(answer.send(Placement { node: "n1".into(), fence: term, written }).is_ok());
        told.await.ok()
    };
    let options = WriteOptions::default();
    let (created, told) = tokio::join!(registry.create(pod(name), &options), decide);
    (created.ok().and_then(|pod| pod.field("spec.nodeName").map(str::to_owned)), told)
}

#[tokio::test]
async fn new_pod_is_bound_in_one_write() {
    let (store, registry) = registry().await;
    let before = store.status().revision;
    let (node, told) = create(&registry, "a", 1).await;
    assert_eq!((node.as_deref(), told), (Some("n1"), Some(true)));
    assert_eq!(store.status().revision, before + 1);
    let pod = registry.get(&kinds::POD, "default", "a", quorate_store::Consistency::Linearizable);
    let object = pod.await.unwrap();
    let pod = object.typed::<Pod>().unwrap();
    assert_eq!(pod::condition(&pod, "PodScheduled").unwrap().status, "True");
    assert_eq!(pod::phase(&pod), "Pending");
    // The typed pod kept from the write matches the stored JSON.
    assert_eq!(*pod, Pod::from_json(&object.json).unwrap());
}

#[tokio::test]
async fn failed_create_is_reported_to_scheduler() {
    let (_, registry) = registry().await;
    registry.create(pod("a"), &WriteOptions::default()).await.unwrap();
    assert_eq!(create(&registry, "a", 1).await, (None, Some(false)));
}

#[tokio::test]
async fn stale_term_placement_creates_unbound_pod() {
    let (store, registry) = registry().await;
    store.set_term(5);
    assert_eq!(create(&registry, "a", 4).await, (None, Some(false)));
    let pod = registry.get(&kinds::POD, "default", "a", quorate_store::Consistency::Linearizable);
    assert_eq!(pod.await.unwrap().field("spec.nodeName"), None);
}

#[tokio::test]
async fn pod_without_placement_is_created_unbound() {
    let (_, registry) = registry().await;
    let options = WriteOptions::default();
    let mut new_pods = registry.place_new_pods();
    let refuse = async { drop(new_pods.recv().await) };
    let (created, ()) = tokio::join!(registry.create(pod("a"), &options), refuse);
    assert_eq!(created.unwrap().field("spec.nodeName"), None);
    // The scheduler has stopped.
    drop(new_pods);
    let created = registry.create(pod("b"), &options).await.unwrap();
    assert_eq!(created.field("spec.nodeName"), None);
}
