use prost::Message as _;
use quorate_proto::v1;
use quorate_store::MemoryStore;
use serde_json::json;

use super::*;
use quorate_registry::{RegistryOptions, WriteOptions};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

async fn registry() -> (Registry, Arc<Feeds>, tokio_util::sync::DropGuard) {
    let cancel = CancellationToken::new();
    let registry = Registry::start(MemoryStore::new(), RegistryOptions::default(), cancel.clone());
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    let feeds = Feeds::start(registry.clone(), cancel.clone());
    // Wait for a first change, which proves that the watch is running.
    let first = feeds.subscribe("first", true);
    registry.create(pod("first", "first"), &WriteOptions::default()).await.unwrap();
    tokio::time::timeout(TEST_TIMEOUT, first.feed().changes()).await.unwrap();
    drop(first);
    (registry, feeds, cancel.drop_guard())
}

/// Collects the names of dirty keys until `wanted` appears.
async fn until(feed: &Feed, wanted: &str) -> Vec<String> {
    let mut names = Vec::new();
    let look = async {
        while !names.iter().any(|name| name == wanted) {
            match feed.changes().await {
                Dirty::Keys(keys) => names.extend(keys.into_iter().map(|key| key.name)),
                other => assert_eq!(other, Dirty::All),
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, look).await.unwrap();
    names
}

fn pod(name: &str, node: &str) -> serde_json::Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i:1"}]}})
}

fn config_map(name: &str) -> serde_json::Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default"}})
}

fn service(name: &str) -> serde_json::Value {
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"ports": [{"port": 80}], "selector": {"app": "x"}}})
}

#[tokio::test]
async fn feed_tracks_own_pods_and_their_references() {
    let (registry, feeds, _guard) = registry().await;
    let mut one = feeds.subscribe("n1", false);
    let two = feeds.subscribe("n2", true);
    one.refer([ObjectKey::new(&kinds::CONFIG_MAP, "default", "used")].into());
    let options = WriteOptions::default();
    for object in [
        pod("far", "n2"),
        config_map("unused"),
        service("web"),
        config_map("used"),
        pod("own", "n1"),
    ] {
        registry.create(object, &options).await.unwrap();
    }
    let mut names = until(one.feed(), "own").await;
    names.sort();
    assert_eq!(names, ["own", "used"]);
    let has_web = |subscription: &Subscription| {
        let mut known = Known::Nothing;
        let update = subscription.services(registry.cache(), 0, &mut known);
        update.unwrap().set.iter().any(|object| object.name == "web")
    };
    assert!(has_web(&one) && !has_web(&two));
    registry.create(pod("last", "n2"), &options).await.unwrap();
    assert_eq!(until(two.feed(), "last").await, ["far", "last"], "it wants no services");
}

#[tokio::test]
async fn pod_ahead_of_the_watch_brings_its_services() {
    let (registry, _feeds, _guard) = registry().await;
    let unwatched = Arc::new(Feeds::default()).subscribe("n1", false);
    let options = WriteOptions::default();
    registry.create(service("web"), &options).await.unwrap();
    let revision = registry.create(pod("own", "n1"), &options).await.unwrap().revision;
    registry.cache().wait(revision, TEST_TIMEOUT).await.unwrap();
    let update = unwatched.services(registry.cache(), revision, &mut Known::Position(0));
    assert!(update.unwrap().set.iter().any(|object| object.name == "web"));
}

#[test]
fn dirty_keys_are_bounded() {
    let feed = Feed::default();
    for number in 0..=MAX_DIRTY_KEYS {
        feed.mark(&ObjectKey::new(&kinds::POD, "default", &number.to_string()));
    }
    feed.wake();
    assert_eq!(*feed.dirty.lock(), Dirty::All);
}

fn node(name: &str, range: &str, ready: &str) -> serde_json::Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
        "spec": {"podCIDR": range},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}],
            "conditions": [{"type": "Ready", "status": ready}]}})
}

#[tokio::test]
async fn route_changes_reach_other_nodes() {
    let (registry, feeds, _guard) = registry().await;
    let options = WriteOptions::default();
    let (one, hollow) = (feeds.subscribe("n1", false), feeds.subscribe("hollow", true));
    registry.create(node("n2", "10.1.2.0/24", "True"), &options).await.unwrap();
    registry.update_status(node("n2", "10.1.2.0/24", "True"), &options).await.unwrap();
    until(one.feed(), "n2").await;
    let key = ObjectKey::new(&kinds::NODE, "", "n2");
    let changed = Dirty::Keys(BTreeSet::from([key.clone()]));
    let range = |subscription: &Subscription, dirty: &Dirty| {
        let routes = subscription.routes(dirty).into_iter().flat_map(v1::NodeRoute::decode);
        routes.map(|route| (route.node, route.pod_cidr)).collect::<Vec<_>>()
    };
    let there = [("n2".to_owned(), "10.1.2.0/24".to_owned())];
    assert_eq!(range(&one, &changed), there);
    assert_eq!(range(&one, &Dirty::All), there);
    assert_eq!(range(&hollow, &Dirty::All), []);
    let own = feeds.subscribe("n2", false);
    assert_eq!(range(&own, &Dirty::All), []);

    // A status change that leaves the route unchanged does not notify other nodes.
    registry.update_status(node("n2", "10.1.2.0/24", "False"), &options).await.unwrap();
    registry.create(pod("after", "n1"), &options).await.unwrap();
    assert_eq!(until(one.feed(), "after").await, ["after"]);

    let now = quorate_registry::DeleteOptions::default();
    registry.delete(&kinds::NODE, "", "n2", &now).await.unwrap();
    until(one.feed(), "n2").await;
    assert_eq!(range(&one, &changed), [("n2".to_owned(), String::new())]);
    assert_eq!(range(&one, &Dirty::All), []);
}

#[tokio::test]
async fn unsubscribe_cleans_up_but_keeps_newer_session() {
    let (_registry, feeds, _guard) = registry().await;
    let mut old = feeds.subscribe("n1", false);
    old.refer([ObjectKey::new(&kinds::SECRET, "default", "s")].into());
    let new = feeds.subscribe("n1", false);
    drop(old);
    assert!(feeds.state.lock().nodes.contains_key("n1"));
    drop(new);
    assert!(feeds.state.lock().nodes.is_empty());
    let mut only = feeds.subscribe("n1", false);
    let key = ObjectKey::new(&kinds::SECRET, "default", "t");
    only.refer([key.clone()].into());
    only.refer(BTreeSet::new());
    assert!(!feeds.state.lock().references.contains_key(&key));
}

#[tokio::test]
async fn replaced_subscription_releases_only_its_own_references() {
    let (registry, feeds, _guard) = registry().await;
    let key = |name: &str| ObjectKey::new(&kinds::CONFIG_MAP, "default", name);
    let mut old = feeds.subscribe("n1", false);
    old.refer([key("old"), key("both")].into());
    let mut new = feeds.subscribe("n1", false);
    new.refer([key("both")].into());
    old.refer([key("old")].into());
    drop(old);
    registry.create(config_map("both"), &WriteOptions::default()).await.unwrap();
    until(new.feed(), "both").await;
    drop(new);
    assert!(feeds.state.lock().references.is_empty());
}
