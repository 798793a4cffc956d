use quorate_store::{MemoryStore, Store as _};
use serde_json::json;

use super::*;
use crate::RegistryOptions;
use crate::testing::{TEST_TIMEOUT, pod};

async fn registry() -> (Arc<MemoryStore>, Registry) {
    let store = MemoryStore::new();
    let shared = Arc::clone(&store) as quorate_store::SharedStore;
    let registry = Registry::start(shared, RegistryOptions::default(), CancellationToken::new());
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    registry.ensure_system_objects(Some(1)).await.unwrap();
    (store, registry)
}

/// Creates a pod while a fake scheduler in `term` places it on "n1". Returns the pod's node and the
/// outcome reported to the scheduler.
async fn create(registry: &Registry, name: &str, term: Term) -> (Option<String>, Option<bool>) {
    let mut new_pods = registry.place_new_pods();
    let decide = async {
        let NewPod { pod, answer } = new_pods.recv().await.unwrap();
        assert_eq!(pod.metadata.name.as_deref(), Some(name));
        let (written, told) = oneshot::channel();
        let placement = Placement { node: "n1".into(), fence: term, written, guard: None };
        assert!(answer.send(placement).is_ok());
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

/// A second registry on the leader's store, whose placement requests go to `ask_leader`.
async fn follower<F: Future<Output = Option<Bytes>> + Send + 'static>(
    leader: &Registry,
    ask_leader: impl Fn(Bytes) -> F + Send + Sync + 'static,
) -> Registry {
    let store = Arc::clone(&leader.inner.store);
    let follower = Registry::start(store, RegistryOptions::default(), CancellationToken::new());
    follower.sync_cache(quorate_store::Consistency::Linearizable).await.unwrap();
    tokio::spawn(client::relay(follower.inner.placements.remote.open(), ask_leader));
    follower
}

async fn call(leader: Registry, request: Bytes) -> Option<Bytes> {
    Some(Arc::clone(&leader.inner.responder).handle(request).await)
}

/// Asks the leader to place the pod "a", and returns its reply.
async fn reserve(leader: &Registry) -> Option<Bytes> {
    let mut new = pod("a");
    new["metadata"]["uid"] = json!("u");
    call(leader.clone(), format!(r#"{{"nodes":[],"pods":[{new}]}}"#).into()).await
}

/// Places the next pod on "n1", and returns the outcome that the scheduler is told.
async fn schedule(mut new_pods: mpsc::Receiver<NewPod>) -> bool {
    let (written, told) = oneshot::channel();
    let placement = Placement { node: "n1".into(), fence: 1, written, guard: None };
    assert!(new_pods.recv().await.unwrap().answer.send(placement).is_ok());
    drop(new_pods);
    told.await.unwrap()
}

async fn node_of_new(registry: &Registry, name: &str) -> Option<String> {
    let created = registry.create(pod(name), &WriteOptions::default()).await.unwrap();
    created.field("spec.nodeName").map(str::to_owned)
}

#[tokio::test(start_paused = true)]
async fn followers_pods_share_a_request_and_take_one_write_each() {
    let (store, leader) = registry().await;
    let (peer, calls) = (leader.clone(), Arc::new(RwLock::new(0)));
    let counted = Arc::clone(&calls);
    let ask = move |request| {
        *counted.write() += 1;
        call(peer.clone(), request)
    };
    let follower = follower(&leader, ask).await;
    let told = tokio::spawn(schedule(leader.place_new_pods()));
    let before = store.status().revision;
    let names = ["a", "b", "c"];
    let nodes = futures::future::join_all(names.map(|name| node_of_new(&follower, name))).await;
    assert_eq!(nodes, [Some("n1".to_owned()), None, None]);
    assert!(told.await.unwrap());
    assert!(store.status().revision <= before + 3);
    assert_eq!(*calls.read(), 1);
}

#[tokio::test(start_paused = true)]
async fn unused_reservation_ends_and_cannot_be_used_later() {
    let (_, leader) = registry().await;
    let told = tokio::spawn(schedule(leader.place_new_pods()));
    let reply = reserve(&leader).await;
    assert!(!told.await.unwrap());
    let late = follower(&leader, move |_| std::future::ready(reply.clone())).await;
    assert_eq!(node_of_new(&late, "a").await, None);
    assert!(late.inner.placements.is_open(), "the reply was understood");
}

#[tokio::test(start_paused = true)]
async fn leader_is_not_asked_again_after_a_timeout_or_an_empty_reply() {
    let (_, leader) = registry().await;
    let silent = follower(&leader, |_| std::future::pending()).await;
    let busy = follower(&leader, |_| std::future::ready(Some(Bytes::new()))).await;
    for (name, follower) in [("a", silent), ("b", busy)] {
        assert_eq!(node_of_new(&follower, name).await, None);
        assert!(!follower.inner.placements.is_open());
    }
}

#[tokio::test(start_paused = true)]
async fn placement_outlives_its_scheduler_until_it_is_revoked() {
    let (_, leader) = registry().await;
    let scheduler = tokio::spawn(schedule(leader.place_new_pods()));
    let reply = reserve(&leader).await;
    scheduler.abort();

    let late = follower(&leader, move |_| std::future::ready(reply.clone())).await;
    assert_eq!(node_of_new(&late, "a").await.as_deref(), Some("n1"));
    leader.settle_writes(1).await.unwrap();
    assert_eq!(leader.cache().pods_on("n1").len(), 1);
    assert_eq!(node_of_new(&late, "b").await, None);
}
