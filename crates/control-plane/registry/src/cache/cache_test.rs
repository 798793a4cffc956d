//! Tests of what watchers see when the cache relists.

use serde_json::json;

use super::listing::ListRange;
use super::*;
use crate::LeaderLossSignal;
use crate::testing::TEST_TIMEOUT;
use crate::{EventKind, ObjectWatcher, WatchOptions};

/// Builds ConfigMaps from (name, uid, revision) tuples.
fn list(maps: &[(&str, &str, u64)]) -> BTreeMap<ObjectKey, Arc<Object>> {
    let map = |(name, uid, revision): &(&str, &str, u64)| {
        let value = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "namespace": "default", "uid": uid}});
        let object = Object::from_value(&kinds::CONFIG_MAP, value, *revision).unwrap();
        (object.key(), Arc::new(object))
    };
    maps.iter().map(map).collect()
}

/// Watches ConfigMaps. No periodic bookmark is due while a test runs.
fn watch(cache: &Arc<Cache>, from_revision: u64) -> Result<ObjectWatcher, RegistryError> {
    let (kind, hour) = (Some(&kinds::CONFIG_MAP), Duration::from_secs(3600));
    let options = WatchOptions { kind, from_revision, ..WatchOptions::default() };
    ObjectWatcher::start(Arc::clone(cache), options, hour, LeaderLossSignal::default())
}

/// Watchers that track objects by name and those that track them by uid must both see the deletion.
#[tokio::test]
async fn relist_emits_delete_for_recreated_object() {
    let cache = Arc::new(Cache::new(16));
    cache.begin(3, list(&[("gone", "u1", 1), ("kept", "u2", 2), ("new", "u3", 3)]), 0, Vec::new());
    let mut watcher = watch(&cache, 3).unwrap().following_relists();
    cache.reset(9, list(&[("kept", "u2", 5), ("new", "u4", 7)]));
    let mut seen = Vec::new();
    for _ in 0..4 {
        let event = tokio::time::timeout(TEST_TIMEOUT, watcher.next()).await.unwrap().unwrap();
        let uid = event.object.map(|object| object.uid().to_owned());
        seen.push((event.kind, uid.unwrap_or_default()));
    }
    let wanted = [
        (EventKind::Deleted, "u1"),
        (EventKind::Modified, "u2"),
        (EventKind::Deleted, "u3"),
        (EventKind::Added, "u4"),
    ];
    assert_eq!(seen, wanted.map(|(kind, uid)| (kind, uid.to_owned())));
    let uids = |revision: Option<u64>| {
        let range = ListRange::all(&kinds::CONFIG_MAP, None, revision);
        let objects = cache.objects_at(range, usize::MAX).unwrap().objects;
        objects.iter().map(|object| object.uid().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(uids(Some(3)), ["u1", "u2", "u3"]);
    assert_eq!(uids(None), ["u2", "u4"]);
}

/// The watch at 6 comes from a master that was ahead. It may have seen an object that this cache never
/// had, and no difference would tell it of the deletion.
#[tokio::test]
async fn relist_ends_client_watches_and_refuses_skipped_revisions() {
    let cache = Arc::new(Cache::new(16));
    cache.begin(3, list(&[("kept", "u1", 2)]), 0, Vec::new());
    let start = |from_revision| watch(&cache, from_revision);
    let behind = [start(3).unwrap(), start(6).unwrap(), start(6).unwrap().following_relists()];
    let mut ahead = start(9).unwrap();
    cache.reset(9, list(&[("kept", "u1", 5)]));
    for mut watcher in behind {
        assert!(matches!(watcher.next().await, Err(RegistryError::Gone { oldest: 9, .. })));
    }
    assert!(matches!(start(6), Err(RegistryError::Gone { .. })));
    let listed = cache.objects_at(ListRange::all(&kinds::CONFIG_MAP, None, Some(6)), usize::MAX);
    assert!(matches!(listed, Err(RegistryError::Gone { .. })));

    cache.apply(10, list(&[("kept", "u1", 10)]).into_iter().map(|(key, it)| (key, 10, Some(it))));
    assert_eq!(ahead.next().await.unwrap().revision, 10);
}

#[test]
fn indexes_track_owner_and_node_changes() {
    let cache = Cache::new(16);
    let write = |revision: u64, owner: &str, node: Option<&str>| {
        let owners = json!([{"apiVersion": "v1", "kind": "Owner", "name": owner, "uid": owner}]);
        let value = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"nodeName": node},
            "metadata": {"name": "a", "namespace": "default", "ownerReferences": owners}});
        let pod = Object::from_value(&kinds::POD, value, revision).unwrap();
        cache.apply(revision, [(pod.key(), revision, Some(Arc::new(pod)))]);
        let revision_in = |pods: Vec<Arc<Object>>| pods.first().map_or(0, |pod| pod.revision);
        [
            cache.by_owner("default", "x"),
            cache.by_owner("default", "y"),
            cache.pods_on("n1"),
            cache.pods_on("n2"),
        ]
        .map(revision_in)
    };
    assert_eq!(write(1, "x", None), [1, 0, 0, 0]);
    assert_eq!(write(2, "x", Some("n1")), [2, 0, 2, 0]);
    assert_eq!(write(3, "x", Some("n1")), [3, 0, 3, 0]);
    assert_eq!(write(4, "y", Some("n1")), [0, 4, 4, 0]);
    assert_eq!(write(5, "y", Some("n2")), [0, 5, 0, 5]);
}

#[tokio::test]
async fn watch_resumes_from_every_position() {
    let cache = Arc::new(Cache::new(1024));
    cache.begin(3, list(&[("a", "u1", 3), ("b", "u2", 1), ("c", "u3", 2)]), 0, Vec::new());
    let start = |from_revision| watch(&cache, from_revision).unwrap();
    let mut unbroken = start(0);
    cache.apply(4, list(&[("a", "u1", 3)]).into_keys().map(|key| (key, 4, None)));
    // One transaction, larger than one read of the ring buffer.
    let many = (0..300).flat_map(|n| list(&[(&format!("n{n}"), "u", 7)]));
    cache.apply(7, many.map(|(key, object)| (key, 7, Some(object))));

    let describe =
        |event: crate::ObjectEvent| (event.kind, event.object.map(|object| object.key()));
    for _ in 0..305 {
        let position: crate::WatchPosition = unbroken.position().to_string().parse().unwrap();
        let mut resumed = start(position.revision).seek(position).unwrap();
        assert_eq!(
            describe(resumed.next().await.unwrap()),
            describe(unbroken.next().await.unwrap())
        );
        assert_eq!(resumed.position(), unbroken.position());
    }
    assert_eq!(unbroken.position().to_string(), "6+300");
    assert!(matches!(start(3).seek("3+2".parse().unwrap()), Err(RegistryError::Gone { .. })));
}

#[tokio::test]
async fn idle_watch_resumes_on_restarted_master() {
    let next = |watcher: &mut ObjectWatcher| {
        let event = futures::FutureExt::now_or_never(watcher.next())?.unwrap();
        Some((event.kind, event.revision))
    };
    let cache = Arc::new(Cache::new(16));
    cache.begin(3, list(&[]), 0, Vec::new());
    let mut watcher = watch(&cache, 3).unwrap();
    cache.apply(1002, []);
    assert_eq!(next(&mut watcher), None);
    cache.apply(1003, []);
    assert_eq!(next(&mut watcher), Some((EventKind::Bookmark, 1003)));
    assert_eq!(next(&mut watcher), None);

    let restarted = Arc::new(Cache::new(16));
    restarted.begin(1010, list(&[]), 994, Vec::new());
    let position = watcher.position();
    let mut resumed = watch(&restarted, position.revision).unwrap().seek(position).unwrap();
    assert_eq!(next(&mut resumed), Some((EventKind::Bookmark, 1010)), "each move advances it");
    assert_eq!(next(&mut resumed), None);
}
